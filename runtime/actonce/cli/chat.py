"""`actonce chat`: talk to an agent in the terminal."""

from __future__ import annotations

import shlex
import socket
from contextlib import closing, suppress
from pathlib import Path

import click

from actonce.cli.chat_client import RemoteChat, Row, choose_kind
from actonce.cli.chat_screen import AnswerPrinter, Keyboard, note
from actonce.cli.client import Client
from actonce.cli.credentials import token_option
from actonce.cli.dev.addresses import find_addresses
from actonce.cli.failure import Failure
from actonce.cli.options import secret_option
from actonce.cli.tls_options import client_tls_options
from actonce.client.router import PATIENCE_S
from actonce.core.errors import ActonceError
from actonce.core.replies import read_verdict
from actonce_transports.address import Address

PROMPT = "> "
OPEN_STATES = ("queued", "running", "waiting")
HISTORY_TURNS = 10
TOOL_CHARS_MAX = 200
STILL_WAITING = 3


@click.command(
    epilog="""Examples:

    \b
    actonce chat
    actonce chat reply --conversation ada --at host1:7420,host2:7420 --token-file chat.token
    echo hello | actonce chat"""
)
@click.argument("kind", required=False)
@click.option("-c", "--conversation", metavar="KEY", help="The conversation to begin or resume.  [default: a new one]")
@click.option(
    "--at",
    multiple=True,
    envvar="ACTONCE_AT",
    show_envvar=True,
    metavar="HOST:PORT",
    help="Addresses of replicas, repeated or separated by commas.  [default: those of `actonce dev`]",
)
@secret_option
@token_option
@client_tls_options
def chat(kind: str | None, conversation: str | None, at: tuple[str, ...], secret_file: Path | None) -> None:
    """Talk to an agent in this terminal.

    KIND is declared with `agent.chat`, and may be left out if there is only one. Ctrl-C stops the running turn, and
    Ctrl-D leaves. The chat continues on another replica when one dies.

    Each line of piped input is a message, or the y or n for an approval. Only answers go to stdout, and a pipe gets the
    text only when the turn asks a question or succeeds. Exit status 1: a piped turn failed or was stopped; 3: the input
    ended while a turn waits for it.
    """
    if conversation == "":
        raise click.BadParameter("it is empty", param_hint="--conversation")
    addresses = ",".join(at or find_addresses())
    client = Client(addresses, secret_file, persistent=True)
    if not any(map(_is_listening, client.addresses)):
        note(f"waiting for a replica at {addresses}; `actonce dev` starts three")
    kind = choose_kind(client, kind)
    conversation = conversation or client.router.network.new_key()[-10:]
    resume = f"--conversation {shlex.quote(conversation)}"
    keyboard = Keyboard()
    if keyboard.is_terminal:
        note(f"Ctrl-C stops an answer, and Ctrl-D leaves. Resume this chat with {resume}")
    try:
        _Session(RemoteChat(client, kind, conversation), keyboard).run()
    except _Unanswered:
        note(f"actonce: the turn still waits for an answer; resume it with {resume}", "none")
        raise SystemExit(STILL_WAITING) from None


class _Unanswered(Exception):
    """The input has no answer to a turn's question."""


class _Session:
    def __init__(self, remote: RemoteChat, keyboard: Keyboard) -> None:
        self._remote = remote
        self._keyboard = keyboard
        self._answered: set[str] = set()
        """Keys of questions, which come again after a reset."""
        self._replies: list[str] = []
        """Tasks of the messages that were sent to a waiting turn."""

    def run(self) -> None:
        self._resume()
        while (text := self._keyboard.read(PROMPT)) is not None:
            try:
                self._say(text)
            except ActonceError as error:
                self._fail(str(error))

    def _resume(self) -> None:
        turns = self._remote.turns()
        for index, turn in enumerate(turns):
            is_open = turn["state"] in OPEN_STATES
            is_shown = self._keyboard.is_terminal and (is_open or index >= len(turns) - HISTORY_TURNS)
            if is_shown and turn["text"] is not None:
                note(PROMPT + turn["text"])
            if turn["merged_into"] is not None:
                continue
            if is_open:
                self._follow_unless_taken(turn["task"])
            elif is_shown:
                note(turn["answer"] or f"[{turn['error'] or turn['state']}]")

    def _say(self, text: str) -> None:
        key = self._remote.new_key()
        try:
            task = self._remote.send(text, key)
        except KeyboardInterrupt:
            self._stop(self._remote.send(text, key))  # it may have arrived
        else:
            self._follow(task)

    def _follow(self, task: str) -> None:
        try:
            end = self._show(task)
        except KeyboardInterrupt:
            self._stop(self._taker_of(task) or task)
        else:
            if end["state"] == "failed":
                explain = f"actonce explain {shlex.quote(end['task'])}"
                self._fail(f"the turn failed: {self._remote.error(end)}; see `{explain}`")
            elif end["state"] != "done":
                self._fail("the turn was stopped")
        while self._replies:  # one that came after the wait had timed out is a turn of its own
            self._follow_unless_taken(self._replies.pop(0))

    def _follow_unless_taken(self, task: str) -> None:
        if self._taker_of(task) is None:
            self._follow(task)

    def _taker_of(self, task: str) -> str | None:
        return next((turn["merged_into"] for turn in self._remote.turns() if turn["task"] == task), None)

    def _show(self, task: str) -> Row:
        """Print a turn and answer its questions. Returns its last event."""
        printer = AnswerPrinter()
        shown_tools: list[Row] = []
        replayed_tools: list[Row] = []
        try:
            with closing(self._remote.events(task)) as events:
                while (event := next(events))["type"] != "end":
                    match event["type"]:
                        case "delta":
                            printer.add(event["text"])
                        case "reset":
                            printer.reset()
                            replayed_tools = list(shown_tools)
                        case "tool_call" | "tool_result" if event in replayed_tools:
                            replayed_tools.remove(event)
                        case "tool_call" | "tool_result":
                            shown_tools.append(event)
                            printer.end_line()
                            note(_tool_line(event))
                        case "approval" | "question" if event["key"] not in self._answered:
                            printer.flush()
                            printer.end_line()
                            self._answer(event)
            if event["state"] == "done":
                printer.flush()
            return event
        finally:
            printer.end_line()

    def _answer(self, question: Row) -> None:
        if question["type"] == "question":
            self._replies.append(self._remote.send(self._read_answer(PROMPT), self._remote.new_key()))
        elif not self._remote.decide(question, self._ask_approval(question)):
            self._fail("your answer did not count: the question has expired, or was answered elsewhere")
            return
        self._answered.add(question["key"])

    def _ask_approval(self, approval: Row) -> bool:
        self._keyboard.discard_typed()
        call = [approval.get("tool", ""), approval.get("arguments", "")]
        if not all(text in approval["question"] for text in call):
            note(" ".join(call), "bold")
        note(approval["question"], "bold")
        while (verdict := read_verdict(self._read_answer("[y/n] "))) is None:
            if not self._keyboard.is_terminal:
                note("actonce: the next line is neither y nor n", "none")
                raise _Unanswered
        return verdict

    def _read_answer(self, prompt: str) -> str:
        if (line := self._keyboard.read(prompt)) is None:
            raise _Unanswered
        return line

    def _stop(self, task: str) -> None:
        note("[stopped]" if self._remote.stop(task) else "[the turn had already ended]", "yellow")
        if not self._keyboard.is_terminal:
            raise KeyboardInterrupt

    def _fail(self, reason: str) -> None:
        """A person can try again. Piped lines may depend on this turn, so they are not sent."""
        if not self._keyboard.is_terminal:
            raise Failure(reason)
        note(f"[{reason}]", "red")


def _is_listening(address: Address) -> bool:
    with suppress(OSError), socket.create_connection((address.host, address.port), PATIENCE_S):
        return True
    return False


def _tool_line(event: Row) -> str:
    name = event.get("name", "a tool")
    is_call = event["type"] == "tool_call"
    outcome = "fails" if event.get("failed") else "returns"
    text = f"calls {name} {event.get('arguments', '')}" if is_call else f"{name} {outcome} {event.get('result', '')}"
    text = " ".join(text.split())
    return f"[{text[:TOOL_CHARS_MAX]}{'...' * (len(text) > TOOL_CHARS_MAX)}]"
