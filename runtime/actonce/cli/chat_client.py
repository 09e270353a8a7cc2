"""The chat routes, as `actonce chat` uses them. Every request can be repeated at another replica."""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from typing import Any

from actonce.cli.client import Client, Refused, part
from actonce.cli.failure import Failure
from actonce.client.exchange import decode_body
from actonce.client.streaming import Event, StreamReader
from actonce.client.sync_client import SyncClientHandle
from actonce.core.http_protocol import JSON

Row = dict[str, Any]
TURNS_MAX = 100


def choose_kind(client: Client, wanted: str | None) -> str:
    """The chat of this name, or the agent's only one."""
    try:
        kinds: list[str] = [row["kind"] for row in client.get("/chats")["chats"]]
    except Refused as refused:
        if refused.status != 404:
            raise
        raise Failure("these replicas run a release without chats: upgrade them, or use `actonce submit`") from None
    if not kinds:
        raise Failure('the agent serves no chat: declare one with agent.chat("KIND")')
    if wanted is None and len(kinds) == 1:
        return kinds[0]
    if wanted is None or wanted not in kinds:
        raise Failure(f"name one of the agent's chats, as in `actonce chat {kinds[0]}`: {', '.join(kinds)}")
    return wanted


class RemoteChat:
    """One conversation."""

    def __init__(self, client: Client, kind: str, conversation: str) -> None:
        self._client = client
        self._path = f"/chat/{part(kind)}/{part(conversation)}"
        self.new_key = client.router.network.new_key

    def turns(self) -> list[Row]:
        """The latest turns, oldest first."""
        return list(self._client.get(self._path, {"limit": str(TURNS_MAX)})["turns"])

    def send(self, text: str, key: str) -> str:
        """Returns the task of the message."""
        return str(self._client.post(self._path, {"text": text, "key": key}, repeatable=True)["task"])

    def error(self, turn: Row) -> str:
        """Why a turn has failed. The chat routes do not tell, so this needs more than the scope `chat`."""
        try:
            outcome = self._client.get(f"/result/{part(turn['task'])}")
        except Refused:
            return str(turn["error"])
        return str(turn["error"] if outcome["ok"] else outcome["result"])

    def stop(self, task: str) -> bool:
        """False if the turn had ended."""
        return self._change(self._turn(task).cancel)

    def decide(self, approval: Row, approves: bool) -> bool:
        """False if the question is no longer open. A late signal could otherwise answer the turn's next question."""
        for turn in self.turns():
            if turn["task"] == approval["task"] and all(one["key"] != approval["key"] for one in turn["approvals"]):
                return False
        handle = self._turn(approval["task"])
        return self._change(partial(handle.signal, approval["signal"], approves, key=approval["key"]))

    def events(self, task: str) -> Generator[Row]:
        """Those of a turn. After a failover they start again, with a reset."""
        path = f"/chat-stream/{part(task)}"
        reader = StreamReader(self._client.router, path, query=self._client.in_slot, parse=_parse, task_exists=True)
        try:
            while True:
                yield self._client.run(reader.next())
        finally:
            self._client.run(reader.close())

    def _turn(self, task: str) -> SyncClientHandle:
        return SyncClientHandle(self._client.session, task, new=False, exists=True)

    def _change(self, operation: Callable[[], object]) -> bool:
        try:
            operation()
        except Refused as refused:
            if refused.status not in (409, 422):
                raise
            return False
        return True


def _parse(fields: dict[bytes, bytes]) -> Event | None:
    """The server only asks whether there is a last id, to begin with a reset."""
    return Event(id="read", value=decode_body(fields[b"data"], JSON)) if b"data" in fields else None
