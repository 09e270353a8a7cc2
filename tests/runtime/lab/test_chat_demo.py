"""The chat demo: its models, how it counts, and whole runs with and without planted bugs."""

import json
import os
from dataclasses import fields

import pytest
from click.testing import CliRunner
from tests.processes import SOURCES
from tests.release.program import ROOT
from tests.runtime.lab.demo_runs import demo, report

from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.lab.demo.chat.driver import run_chat_demo
from actonce.lab.demo.chat.models import ModelFailed, RemoteModel, ScriptedModel
from actonce.lab.demo.chat.protocol import HISTORY_TURNS, Caller
from actonce.lab.demo.chat.report import ChatReport, count_wrong_refunds, find_out_of_order, find_reruns
from actonce.lab.demo.chat.script import as_chats, by_chat, scripted_chats
from actonce.lab.demo.chat.services import Call, Refund
from actonce.lab.demo.feed import Feed
from actonce.lab.demo.messages import Message

RUN_LIMIT_S = 240
HELLO = {"messages": [{"role": "user", "content": "hello"}]}


# Messages


def test_scripted_chats_are_distinct_and_repeat_with_their_seed():
    messages = scripted_chats(30, seed=1)
    assert messages == scripted_chats(30, seed=1) != scripted_chats(30, seed=2)
    assert len({message.id for message in messages}) == 240
    assert [len(turns) for turns in by_chat(messages).values()] == [8] * 30


def test_a_file_names_its_chats_or_they_rotate():
    extras = [{"chat": 7}, {"channel": "help"}, {}, {"chat": ""}, {}]
    messages = [Message(str(number), {"text": "x", **extra}) for number, extra in enumerate(extras)]
    assert [one.payload["chat"] for one in as_chats(messages, 2)] == ["7", "help", "user1", "user2", "user1"]


# Counting


def out_of_order(answered, shown=None, *, turns="abc", called_at=0):
    """`answered` and the histories in `shown` have a letter for each turn."""
    messages = [Message(turn, {"chat": "ada", "text": turn}) for turn in turns]
    posts = [{"body": {"to": turn}, "at": 1} for turn in answered]
    calls = [Call("/model", Caller(said[-1], 0, 1), at=called_at, said=tuple(said)) for said in shown or ()]
    return find_out_of_order(messages, posts, calls)


def test_an_answer_after_a_later_one_is_out_of_order():
    assert out_of_order("abc") == out_of_order("abca") == out_of_order("ac") == set()
    assert out_of_order("bca") == {"a"}
    assert out_of_order("cba") == {"a", "b"}


def test_a_wrong_history_is_out_of_order():
    assert out_of_order("abc", ["a", "ab", "abc"]) == out_of_order("ac", ["a", "ab", "ac"]) == set()
    assert out_of_order("abc", ["a", "b", "bac"]) == {"b", "c"}
    assert out_of_order("abc", ["abb"]) == {"b"}
    assert out_of_order("abc", ["abcb"], called_at=2) == set()
    many = "abcdefghijklmnop"
    assert out_of_order(many, [many[-HISTORY_TURNS - 1 :]], turns=many) == set()


@pytest.mark.parametrize(
    ("events", "repeated", "interrupted"),
    [
        pytest.param([("/model", 0, 1), ("/orders", 1, 1), ("/model", 2, 2)], 0, 0, id="resumed"),
        pytest.param([("/model", 0, 1), ("/model", 0, 2)], 0, 1, id="killed in the step"),
        pytest.param([("/model", 0, 2), ("/posts", 1, 2), ("/model", 0, 1)], 0, 1, id="frozen in the step"),
        pytest.param([("/model", 0, 1), ("/orders", 1, 1), ("/model", 0, 2)], 1, 0, id="after a later step"),
        pytest.param([("/model", 0, 1), ("/posts", 1, 1), ("/model", 0, 1)], 1, 0, id="after a post"),
        pytest.param([("/model", 0, 1), ("/posts", 1, 1), ("/refunds", 1, 1)], 0, 0, id="approved"),
    ],
)
def test_only_a_finished_step_counts_as_repeated(events, repeated, interrupted):
    calls = [Call(path, Caller("t", step, fence), at=at) for at, (path, step, fence) in enumerate(events)]
    other_turn = Call("/model", Caller("u", 0, 9), at=9)
    assert tuple(map(len, find_reruns([other_turn, *reversed(calls)]))) == (repeated, interrupted)


@pytest.mark.parametrize(("paid", "wrong"), [("a", 0), ("", 1), ("aa", 1), ("ab", 1), ("c", 2)])
def test_refunds_must_match_approvals(paid, wrong):
    decisions = {("a", "approval"): True, ("b", "approval"): False}
    assert count_wrong_refunds(decisions, [Refund(turn, "approval") for turn in paid]) == wrong


def test_each_count_fails_the_run():
    clean = {field.name: 0 for field in fields(ChatReport)} | report().as_json()
    assert ChatReport(**clean).ok
    for count in ("lost", "doubled", "out_of_order", "steps_repeated", "refunds_wrong"):
        assert not ChatReport(**clean | {count: 1}).ok


# A real model's server


class ModelServer(Feed):
    def __init__(self, status, answer):
        super().__init__()
        self.reply = (status, answer)
        self.requests = []

    async def _answer(self, request, content):
        self.requests.append((request.target, dict(request.headers).get(b"authorization"), json.loads(content)))
        return self.reply


async def ask(server, path="/v1"):
    async with server:
        model = RemoteModel(server.url + path, name="small", key="sk-123\n")
        try:
            return await model.complete(HELLO)
        finally:
            await model.aclose()


@pytest.mark.anyio
@pytest.mark.parametrize("path", ["/v1", "/v1/", "/v1/chat/completions"])
async def test_the_server_gets_the_name_and_the_key(path):
    calls = [{"id": "1", "type": "function", "function": {"name": "refund", "arguments": "{}"}}]
    server = ModelServer(200, {"choices": [{"message": {"content": None, "tool_calls": calls}}]})
    assert await ask(server, path) == {"role": "assistant", "content": "", "tool_calls": calls}
    assert server.requests == [(b"/v1/chat/completions", b"Bearer sk-123", {"model": "small", **HELLO})]


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("status", "answer", "sentence", "is_permanent"),
    [
        (401, "sk-123 is wrong", r'answered 401 \(set MODEL_KEY\): "\[key\] is wrong"', True),
        (429, "later", "answered 429", False),
        (200, {"choices": []}, "no chat completion", True),
        (200, {"choices": [{"message": {"tool_calls": [{}]}}]}, "no chat completion", True),
    ],
)
async def test_a_failure_of_the_server_is_explained(status, answer, sentence, is_permanent):
    with pytest.raises(ModelFailed, match=sentence) as failed:
        await ask(ModelServer(status, answer))
    assert failed.value.is_permanent is is_permanent


@pytest.mark.parametrize("url", ["", "127.0.0.1:8080", "ftp://127.0.0.1", "http://", "http://127.0.0.1:99999"])
def test_a_malformed_url_is_refused(url):
    with pytest.raises(ConfigError, match="OpenAI-compatible"):
        RemoteModel(url, name=None, key=None)


@pytest.mark.parametrize("arguments", [["--chats", "2"], ["--model-url", "x"], ["--chat", "--model", "small"]])
def test_an_option_that_would_be_ignored_is_refused(arguments):
    done = CliRunner().invoke(commands, ["demo", *arguments])
    assert done.exit_code == 2
    assert " need" in done.stderr


# All of it


@pytest.mark.soak
def test_the_chats_survive_the_faults(tmp_path):
    with demo(tmp_path, "--chat", "--chats", "4", "--json") as process:
        process.process.wait(RUN_LIMIT_S)
        status, out, err = process.ended()
    assert status == 0, err
    counts = json.loads(out)
    expected = {"posts": 32, "out_of_order": 0, "steps_repeated": 0, "approvals": 8, "refunds": 6}
    assert {name: counts[name] for name in expected} == expected
    assert counts.keys() > report().as_json().keys()
    assert counts["model"].startswith("scripted")
    assert "agent: You told me that you are Ada." in err
    assert "agent: Reminder: send it back." in err


class Story(list):
    say = list.append

    def progress(self, done, of):
        pass


@pytest.mark.slow
@pytest.mark.anyio
async def test_planted_bugs_are_counted(tmp_path, bug_patch, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([*SOURCES, str(ROOT)]))
    options = {}
    bug_patch.setitem(options, "target", "tests.runtime.lab.planted_chat:agent")
    story = Story()
    counts = await run_chat_demo(
        tmp_path,
        scripted_chats(2, seed=1),
        model=ScriptedModel(1),
        rate=2,
        replicas=3,
        seed=1,
        narrator=story,
        **options,
    )
    assert (counts.lost, counts.doubled) == (0, 0)
    assert counts.out_of_order >= 7
    assert counts.steps_repeated >= 3
    assert not counts.ok
    assert all("reply/Ada-" in line for line in story if "out of order: " in line)
    assert {line.split()[-1] for line in story if "repeated: " in line} == {"reply/Bo-2"}
