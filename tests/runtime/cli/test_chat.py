"""`actonce chat`, in a pipe and on a terminal."""

import asyncio
import json
import signal
import threading

import pytest
from anyio.from_thread import start_blocking_portal
from click.testing import CliRunner
from tests.agents import new_agent
from tests.processes import WAIT_S, Terminal

from actonce import Replica, SyncClient
from actonce.cli.chat_screen import AnswerPrinter
from actonce.cli.main import commands
from actonce.lab.processes import free_port

agent = new_agent("kevin")
agent.chat("reply")
draft_seen = threading.Event()


@agent.task("reply", conversation=lambda message: message["chat"], retries=1)
async def reply(ctx, message):
    match message["text"]:
        case "refund":
            ctx.emit({"type": "approval", "question": "Refund\x1b[2J?", "name": "pay", "arguments": {"euros": 40}})
            return "refunded" if await ctx.wait_for("approval") else "declined"
        case "twice":
            return str([await ctx.wait_for("approval"), await ctx.wait_for("approval")])
        case "order":
            ctx.emit("Which size?")
            return f"ordered {(await ctx.next_message())['text']}"
        case "stumble" if ctx.attempt == 1:
            ctx.emit("a draft")
            await asyncio.to_thread(draft_seen.wait, WAIT_S)
            raise ConnectionError
        case "fail":
            raise ValueError("no key")
        case "think":
            ctx.emit("thinking")
            await asyncio.Event().wait()
    return f"<{message['text']}>"


@pytest.fixture(scope="module")
def at(tmp_path_factory):
    replica = Replica(agent, name="a", data=tmp_path_factory.mktemp("a"), listen="127.0.0.1:0", new=True)
    replica.interrupt_on_exit()
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(replica):
        yield replica.address


def piped(at, lines, *options):
    return CliRunner().invoke(commands, ["chat", "--at", at, *options], input=lines)


@pytest.mark.parametrize(
    ("lines", "answers"),
    [
        ("één\r\n\ntwo", "<één>\n<two>\n"),
        ("a\x1b[2J\x9b\n", "<a\\u001b[2J\\u009b>\n"),
        ("refund\nY\nrefund\nno\n", "refunded\ndeclined\n"),
        ("twice\ny\nn\n", "[True, False]\n"),
        ("order\nlarge\nthanks\n", "Which size?\nordered large\n<thanks>\n"),
    ],
)
def test_a_pipe_gets_only_answers_from_whichever_replica_is_up(at, lines, answers):
    result = piped(f"127.0.0.1:{free_port()},{at}", lines)
    assert (result.exit_code, result.stdout) == (0, answers)


def test_a_pipe_never_gets_the_text_of_a_failed_attempt(at, monkeypatch):
    draft_seen.clear()
    add = AnswerPrinter.add
    monkeypatch.setattr(AnswerPrinter, "add", lambda *arguments: (add(*arguments), draft_seen.set()))
    assert piped(at, "stumble").stdout == "<stumble>\n"


def test_a_script_ends_at_a_failed_turn(at):
    result = piped(at, "fail\nnext\n")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "ValueError: no key" in result.stderr


def test_an_approval_stays_open_until_a_line_answers_it(at):
    for lines in ("refund\n", "yesterday\ny\n"):
        result = piped(at, lines, "-c", "a/../b ?")
        assert (result.exit_code, result.stdout) == (3, "")
        assert 'pay {"euros": 40}\nRefund\\u001b[2J?\n' in result.stderr
    assert piped(at, "y\n", "-c", "a/../b ?").stdout == "refunded\n"


def test_an_unknown_chat_is_refused_with_the_known_ones(at):
    assert "`actonce chat reply`" in piped(at, "hello", "repyl").stderr


@pytest.mark.slow
def test_a_person_resumes_stops_and_approves(at, tmp_path):
    draft_seen.clear()
    piped(at, "earlier", "-c", "ada")
    with Terminal(tmp_path, "chat", "--at", at, "-c", "ada") as terminal, SyncClient(at) as client:
        terminal.expect("> earlier\n<earlier>\n")
        terminal.enter("stumble")
        terminal.expect("a draft")
        draft_seen.set()
        terminal.expect(r"\n\[the answer starts again\]\n<stumble>\n")

        terminal.enter("think")
        terminal.expect("thinking")
        terminal.signal(signal.SIGINT)
        terminal.expect(r"\[stopped\]")

        terminal.enter("twice")
        terminal.expect("Do you approve")
        waiting = CliRunner().invoke(commands, ["tasks", "--waiting-for=signal", "--json", "--at", at])
        client.handle(json.loads(waiting.stdout)[0]["task"]).signal("approval", False)
        terminal.enter("y", prompt="[y/n] ")
        terminal.expect("your answer did not count")
        terminal.enter("n", prompt="[y/n] ")
        terminal.expect(r"\[False, False\]")
