"""The operations of a client, written once for `Client` and `SyncClient`, which document them."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any

import msgspec

from actonce.client.addresses import parse_addresses
from actonce.client.erasure import EXPORT_WAIT_S, await_erasure
from actonce.client.exchange import Answer, Request, part
from actonce.client.failures import public_error
from actonce.client.network import Network
from actonce.client.refusals import Refusal
from actonce.client.router import GaveUp, Router
from actonce.client.streaming import StreamReader
from actonce.core.auth.tokens import checked_token
from actonce.core.durations import Duration
from actonce.core.errors import (
    ConfigError,
    MemoryInvalid,
    NoSuchTask,
    NotSettled,
    PayloadInvalid,
    ScheduleInvalid,
    TaskFailed,
    Unreachable,
)
from actonce.core.http_protocol import JSON, MSGPACK, OWNER_HEADER, ROWS_MAX
from actonce.core.naming import as_seconds, key_text, parse_duration_s, trim_secret
from actonce.core.trace_context import current_trace_headers
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import has_model, restore
from actonce_crdt import notes_of, without_notes
from actonce_transports.address import Address

TIMEOUT_S = 30.0
POLL_S = 1.0
POLL_S_MAX = 5.0
"""Long polls double up to this. Each is also a sign of life, and the next goes to another replica."""

ACCEPT = f"{MSGPACK}, {JSON}"


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a task ended."""

    ok: bool
    result: Any
    """The handler's result, or its error."""
    notes: bytes = b""


class Session:
    """A client's state and logic, on either kind of network."""

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        secret: bytes | str | None,
        token: str | None = None,
        timeout_s: Duration,
        network: Network,
    ) -> None:
        if secret is not None and token is not None:
            raise ConfigError("give secret= or token=, not both")
        token = None if token is None else checked_token(token)
        limit_s = parse_duration_s(timeout_s, name="timeout_s")
        parsed = parse_addresses(addresses)
        self.addresses = [str(address) for address in parsed]
        self.router = Router(parsed, network=network, secret=_read_secret(secret), token=token, timeout_s=limit_s)

    async def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: object,
        priority: int,
        delay: Duration | None,
        not_before: datetime | float | str | None,
        after: Iterable[object],
        first_counts: bool,
        conversation: object,
    ) -> tuple[str, bool, str]:
        """The task's id, whether it is new, and the name of its probable owner if the replica gave one."""
        if isinstance(after, str) or not isinstance(after, Iterable):
            raise PayloadInvalid(f"after={after!r}: use a list of task ids or handles, as [{after!r}]")
        fields = {
            "kind": kind,
            "key": self.router.network.new_key() if key is None else key_text(key),
            "priority": priority,
            "delay": delay.total_seconds() if isinstance(delay, timedelta) else delay,
            "not_before": not_before.isoformat() if isinstance(not_before, datetime) else not_before,
            "after": [getattr(task, "id", task) for task in after],
        }
        newer: dict[str, object] = {"first_counts": True} if first_counts else {}
        if conversation is not None:
            newer["conversation"] = key_text(conversation)
        body, body_without_notes = _pack_bodies({**fields, **newer}, "payload", payload)
        request = Request(
            method="POST",
            path="/submit",
            headers=current_trace_headers(),
            body=body,
            body_without_notes=body_without_notes,
            content_type=MSGPACK,
            legacy_body=not newer,
            expect=("task", "new"),
        )
        answer = await self._send(request, advice=f"submit it again with key={fields['key']!r}")
        return answer.value["task"], key is None or answer.value["new"], answer.headers.get(OWNER_HEADER, "")

    async def result(self, task: str, limit: Duration | None, *, returns: Any) -> Any:
        if not any(mark in task for mark in "/:"):  # a task may yet be submitted, but never under such an id
            raise NoSuchTask(f"{task!r} is no task id: a task is named KIND/KEY")
        timeout_s = as_seconds(limit, name="timeout_s")
        network = self.router.network
        deadline = network.now() + (math.inf if timeout_s is None else max(0.0, timeout_s))
        outcome = None
        why = ""
        while True:
            try:
                outcome = await await_outcome(self.router, task, deadline=deadline, with_notes=has_model(returns))
                why = ""
            except GaveUp as gave_up:
                error = public_error(gave_up)
                if not isinstance(error, NotSettled) or (isinstance(error, Unreachable) and timeout_s is None):
                    raise error from None
                why = f": {error}"  # the replicas are crowded, or the caller has time for them to return
                await network.sleep(max(0.0, min(POLL_S, deadline - network.now())))
            if outcome is not None:
                return restore(_result_of(task, outcome), returns, what="the result", notes=outcome.notes)
            if network.now() >= deadline:
                raise TimeoutError(f"task {task!r} has no outcome after {timeout_s:g} s{why}")

    def open_stream(self, task: str, *, allow_gaps: bool, task_exists: bool, owner: str = "") -> StreamReader:
        return StreamReader(
            self.router, task_path("stream", task), allow_gaps=allow_gaps, task_exists=task_exists, owner=owner
        )

    async def next_event(self, reader: StreamReader) -> Any:
        try:
            return await reader.next()
        except GaveUp as gave_up:
            raise public_error(gave_up) from None

    async def signal(self, task: str, name: str, value: object, *, key: object, task_exists: bool) -> bool:
        identity = {"request_id": self.router.network.new_key()} if key is None else {"key": key_text(key)}
        body, body_without_notes = _pack_bodies({"task": task, "name": name, **identity}, "value", value)
        request = Request(
            method="POST",
            path="/signal",
            body=body,
            body_without_notes=body_without_notes,
            content_type=MSGPACK,
            expect=("new",),
        )
        is_new: bool = (await self._call(request, task_exists=task_exists, advice="send it again"))["new"]
        return is_new

    async def cancel(self, task: str, *, task_exists: bool) -> str:
        request = Request(method="POST", path=task_path("cancel", task), body=b"{}", expect=("state",))
        state: str = (await self._call(request, task_exists=task_exists))["state"]
        return state

    async def mesh_status(self) -> dict[str, Any]:
        status: dict[str, Any] = await self._call(Request(path="/status", expect=("replica",)))
        return status

    async def task_status(self, task: str, *, task_exists: bool) -> str:
        state: str = (await self._explain(task, task_exists=task_exists))["state"]
        return state

    async def explain(self, task: str) -> dict[str, Any] | None:
        try:
            return await self._explain(task, task_exists=False)
        except NoSuchTask:
            return None

    async def recall(self, name: object, *, after: str) -> dict[str, Any] | None:
        if not isinstance(name, str) or not name:
            raise MemoryInvalid(f"the name {name!r} is not a text of at least one character")
        request = Request(
            path=f"/memory/{part(name)}", query={"after": after}, accept=ACCEPT, exact=True, expect=("value",)
        )
        return await self._find(request, absent="nothing is remembered")

    async def conversation(self, kind: str, key: object, *, name: str | None, after: str) -> dict[str, Any] | None:
        query = {"after": after} if name is None else {"after": after, "name": name}
        path = f"/conversations/{part(kind)}/{part(key_text(key))}"
        request = Request(path=path, query=query, accept=ACCEPT, expect=("memory",))
        return await self._find(request, absent="no conversation")

    async def conversation_token(self, kind: str, key: object, expires_in: Duration) -> str:
        lifetime = expires_in.total_seconds() if isinstance(expires_in, timedelta) else expires_in
        body, _ = _pack_bodies({"kind": kind, "conversation": key_text(key)}, "expires_in", lifetime)
        request = Request(
            method="POST", path="/conversation-tokens", body=body, content_type=MSGPACK, expect=("token",)
        )
        return str((await self._call(request))["token"])

    async def revoke_conversation_tokens(self, kind: str, key: object) -> None:
        path = f"/conversation-tokens/{part(kind)}/{part(key_text(key))}"
        await self._call(Request(method="DELETE", path=path, expect=("conversation",)))

    async def erase_conversation(self, kind: str, key: object, wait: Duration) -> dict[str, Any]:
        wait_s = as_seconds(wait, name="wait") or 0.0
        path = f"/erasures/{part(kind)}/{part(key_text(key))}"
        status = await self._call(Request(method="POST", path=path, body=b"{}", expect=("pending",)))
        network = self.router.network
        read = partial(self.erasure, kind, key)
        return await await_erasure(status, read, wait_s=wait_s, now=network.now, sleep=network.sleep)

    async def erasure(self, kind: str, key: object) -> dict[str, Any] | None:
        request = Request(path=f"/erasures/{part(kind)}/{part(key_text(key))}", expect=("pending",))
        return await self._find(request, absent="no erasure")

    async def export_conversation(self, kind: str, key: object) -> dict[str, Any] | None:
        path = f"/exports/{part(kind)}/{part(key_text(key))}"
        request = Request(path=path, accept=ACCEPT, expect=("tasks",), wait_s=EXPORT_WAIT_S)
        return await self._find(request, absent="no conversation")

    async def memory_names(self, prefix: str, *, limit: int, after: str) -> list[dict[str, Any]]:
        if type(limit) is not int or not 1 <= limit <= ROWS_MAX:
            raise MemoryInvalid(f"limit={limit!r}: use an integer from 1 to {ROWS_MAX:,}")
        query = {"prefix": prefix, "limit": str(limit), "after": after}
        rows: list[dict[str, Any]] = await self._call(Request(path="/memory", query=query, row_key="name"))
        return [row for row in rows if row["name"] > after]  # release 0.1.0 ignores `after`: paging must still end

    async def schedule(self, payload: object, **fields: object) -> dict[str, Any]:
        if isinstance(every := fields["every"], timedelta):
            fields["every"] = every.total_seconds()
        if isinstance(at := fields["at"], datetime):
            fields["at"] = at.isoformat()
        try:
            body, _ = _pack_bodies(fields, "payload", payload)
        except PayloadInvalid as error:
            raise ScheduleInvalid(str(error)) from None
        request = Request(
            method="POST", path="/schedules", body=body, content_type=MSGPACK, accept=ACCEPT, expect=("next",)
        )
        return dict(await self._call(request))

    async def change_schedule(self, verb: str, name: str, conversation: str | None) -> bool:
        body, _ = _pack_bodies({"conversation": conversation}, "name", name)
        request = Request(method="POST", path=f"/schedules/{verb}", body=body, content_type=MSGPACK, expect=("found",))
        return bool((await self._call(request))["found"])

    async def schedules(self, conversation: str | None, *, after: str, limit: int) -> list[dict[str, Any]]:
        if type(limit) is not int or not 1 <= limit <= ROWS_MAX:
            raise PayloadInvalid(f"limit={limit!r}: use an integer from 1 to {ROWS_MAX:,}")
        query = {"limit": str(limit), "after": after}
        if conversation is not None:
            query["conversation"] = conversation
        return list(await self._call(Request(path="/schedules/created", query=query, accept=ACCEPT, row_key="name")))

    async def _explain(self, task: str, *, task_exists: bool) -> dict[str, Any]:
        request = Request(path=task_path("explain", task), accept=ACCEPT, expect=("state",))
        explanation: dict[str, Any] = await self._call(request, task_exists=task_exists)
        return explanation

    async def _find(self, request: Request, *, absent: str) -> dict[str, Any] | None:
        """None if the answer is 404 with the text `absent`."""
        try:
            found: dict[str, Any] = (await self.router.send(request)).value
        except GaveUp as gave_up:
            if _not_found(gave_up, absent) is None:
                raise public_error(gave_up) from None
            return None
        return found

    async def _call(self, request: Request, *, task_exists: bool = False, advice: str = "repeat the command") -> Any:
        return (await self._send(request, task_exists=task_exists, advice=advice)).value

    async def _send(self, request: Request, *, task_exists: bool = False, advice: str) -> Answer:
        try:
            return await self.router.send(request, task_exists=task_exists)
        except GaveUp as gave_up:
            raise public_error(gave_up, advice=advice) from None


async def await_outcome(
    router: Router, task: str, *, deadline: float, accept: str = ACCEPT, with_notes: bool = False
) -> Outcome | None:
    """The outcome of a task, or None if it has none by the deadline.

    The replicas take turns, because one that lags or is cut off from the others may never see the outcome.

    Raises:
        GaveUp: no replica would say, for the router's `timeout_s` or until the deadline.
    """
    path = task_path("result", task)
    poll_s = POLL_S
    asked = None
    network = router.network
    query = {"notes": "1"} if with_notes else {}
    request = Request(
        path=path, query=query, accept=accept, exact=accept != JSON, expect=("ok", "result"), long_poll=True
    )
    while True:
        try:
            with router.long_poll() as may_wait:
                poll = replace(request, wait_s=poll_s if may_wait else 0.0)
                answer = await router.send(poll, deadline=deadline, after=asked)
        except GaveUp as gave_up:
            asked = _not_found(gave_up, "has no outcome yet")
            if asked is None:
                raise
        else:
            notes = answer.value.get("notes")
            return Outcome(
                ok=answer.value["ok"], result=answer.value["result"], notes=notes if isinstance(notes, bytes) else b""
            )
        left_s = deadline - network.now()
        if left_s <= 0:
            return None
        if not may_wait:
            await network.sleep(min(left_s, poll_s * network.jitter()))
        poll_s = min(2 * poll_s, POLL_S_MAX)


def task_path(route: str, task: object) -> str:
    """The path of a route that takes a task id."""
    return f"/{route}/{part(check_task(task))}"


def check_task(task: object) -> str:
    """Raises PayloadInvalid if it cannot be a task id."""
    if not isinstance(task, str):
        raise PayloadInvalid(f"{task!r} is no task id")
    return task


def _result_of(task: str, outcome: Outcome) -> Any:
    if not outcome.ok:
        raise TaskFailed(f"task {task!r} failed: {outcome.result!s}")
    return outcome.result


def _not_found(gave_up: GaveUp, text: str) -> Address | None:
    """The replica that answered 404 with this text, if that is how the call ended."""
    problem = gave_up.problems[0]
    return problem.address if isinstance(problem, Refusal) and problem.status == 404 and text in str(problem) else None


def _pack_bodies(fields: dict[str, object], name: str, value: object) -> tuple[bytes, bytes]:
    """The body with `value` under `name`. If that has notes, also the body without them, and otherwise b"".

    Each field is packed as a replica would store it, so that what it would refuse is never sent.
    """
    body = {key: msgspec.Raw(pack_payload(f"the {key}", one)) for key, one in fields.items()}
    packed = pack_payload(f"the {name}", value, with_notes=True)
    body[name] = msgspec.Raw(without_notes(packed))
    plain = msgspec.msgpack.encode(body)
    notes = notes_of(packed)
    return (msgspec.msgpack.encode({**body, "notes": notes}), plain) if notes else (plain, b"")


def _read_secret(secret: object) -> bytes | None:
    if secret is None:
        return None
    if not isinstance(secret, str | bytes):
        raise ConfigError(f"the secret is {type(secret).__name__}: give its bytes or text")
    trimmed = trim_secret(secret.encode("utf-8", "surrogateescape") if isinstance(secret, str) else secret)
    if not trimmed:
        raise ConfigError("the secret is empty")
    return trimmed
