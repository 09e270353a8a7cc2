"""The client for asyncio programs.

async with Client(["10.0.0.1:7420", "10.0.0.2:7420"], secret=secret) as client:
    handle = await client.submit("reply", {"text": "hello"}, key="message-1")
    print(await handle.result())
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from datetime import datetime
from typing import Any, Self, TypeVar, overload

from actonce.client.erasure import WAIT_S
from actonce.client.network import AsyncNetwork
from actonce.client.session import TIMEOUT_S, Session, check_task
from actonce.client.streaming import StreamEnd
from actonce.core.auth.conversation_tokens import LIFETIME
from actonce.core.auth.tls_options import Tls
from actonce.core.durations import Duration
from actonce.core.naming import Key

_Result = TypeVar("_Result")


class Client:
    """Submits tasks and reads their results from a process that is no replica. It needs asyncio.

    Create one for each process, and share it between tasks. It connects on first use. Every call fails over between
    the replicas, and raises what `Replica` and `Handle` raise. In addition, any call may raise `Unreachable` if no
    replica answers within `timeout_s`, and `ConfigError` if its secret or token is refused.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        secret: bytes | str | None = None,
        token: str | None = None,
        timeout_s: Duration = TIMEOUT_S,
        tls: Tls | None = None,
    ) -> None:
        """
        Args:
            addresses: host:port or https:// addresses of replicas of one mesh, as a list or separated by commas. The
                first is preferred.
            secret: the mesh's secret, if it has one. Trailing line breaks are ignored.
            token: in place of the secret, a token from `actonce token create`. The scope "submit" allows `submit`,
                `signal`, `result` and `stream`; "read" allows all that changes nothing; `cancel` needs "admin".
            timeout_s: how long a call keeps trying while replicas are down, frozen or overloaded.
            tls: a client certificate, the authorities to trust at an https:// address, and whether to refuse a replica
                that cannot encrypt. With a secret or a token, connections are encrypted without it.

        Raises:
            ConfigError: an argument is malformed.
        """
        self._session = Session(addresses, secret=secret, token=token, timeout_s=timeout_s, network=AsyncNetwork(tls))

    def __repr__(self) -> str:
        return f"Client({self._session.addresses!r})"

    async def __aenter__(self) -> Self:
        """Return the client. It also works without `async with`."""
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Call `aclose`."""
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connections. A later call opens new ones."""
        await self._session.router.network.close()

    async def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: Key | None = None,
        priority: int = 0,
        delay: Duration | None = None,
        not_before: datetime | float | str | None = None,
        after: Iterable[str | ClientHandle] = (),
        first_counts: bool = False,
        conversation: Key | None = None,
    ) -> ClientHandle:
        """Submit a task, with the options of `Replica.submit`. Returns once the loss of one replica cannot lose it.

        Without a `key`, one is generated and kept across all retries, so one call creates one task.

        Raises:
            UnknownKind, PayloadInvalid, PayloadTooLarge, KeyReused, Draining, ValueUnavailable: nothing was stored.
            Overloaded: the same, and waiting as the replicas asked did not help within `timeout_s`.
            NeedsUpgrade: the replicas run release 0.1.0, whose HTTP API cannot take this payload or option.
            NotSettled: it was not confirmed, but may yet be accepted. The message has the key to repeat it with.
        """
        task, new, owner = await self._session.submit(
            kind,
            payload,
            key=key,
            priority=priority,
            delay=delay,
            not_before=not_before,
            after=after,
            first_counts=first_counts,
            conversation=conversation,
        )
        return ClientHandle(self._session, task, new=new, exists=True, owner=owner)

    def handle(self, task: str) -> ClientHandle:
        """The handle of a task by its id, wherever it was submitted. It does not check that the task exists."""
        return ClientHandle(self._session, check_task(task), new=False, exists=False)

    @overload
    async def result(self, task: str, timeout_s: Duration | None = None, *, returns: type[_Result]) -> _Result: ...
    @overload
    async def result(self, task: str, timeout_s: Duration | None = None, *, returns: Any = None) -> Any: ...
    async def result(self, task: str, timeout_s: Duration | None = None, *, returns: Any = None) -> Any:
        """`ClientHandle.result` by task id."""
        return await self.handle(task).result(timeout_s, returns=returns)

    def stream(self, task: str, *, allow_gaps: bool = False) -> AsyncGenerator[Any, None]:
        """`ClientHandle.stream` by task id."""
        return self.handle(task).stream(allow_gaps=allow_gaps)

    async def signal(self, task: str, name: str, value: object = None, *, key: Key | None = None) -> bool:
        """`ClientHandle.signal` by task id."""
        return await self.handle(task).signal(name, value, key=key)

    async def cancel(self, task: str) -> str:
        """`ClientHandle.cancel` by task id."""
        return await self.handle(task).cancel()

    @overload
    async def status(self) -> dict[str, Any]: ...
    @overload
    async def status(self, task: str) -> str: ...
    async def status(self, task: str | None = None) -> dict[str, Any] | str:
        """The overview that `Replica.status` returns; or with a task id, `ClientHandle.status`."""
        return await self._session.mesh_status() if task is None else await self.handle(task).status()

    async def explain(self, task: str) -> dict[str, Any] | None:
        """The history of a task and why it waits, as `Replica.explain`; None if no replica knows the task."""
        return await self._session.explain(task)

    async def recall(self, name: str, *, after: str = "") -> dict[str, Any] | None:
        """A value in the agent's memory, as `Replica.recall`; None if the replica that answers has none.

        Raises:
            MemoryInvalid: `name` is not a valid name.
        """
        return await self._session.recall(name, after=after)

    async def conversation(
        self, kind: str, key: Key, *, name: str | None = None, after: str = ""
    ) -> dict[str, Any] | None:
        """A conversation with its memory, as `Replica.conversation`; None if the replica that answers has none."""
        return await self._session.conversation(kind, key, name=name, after=after)

    async def conversation_token(self, kind: str, key: Key, *, expires_in: Duration = LIFETIME) -> str:
        """A token for the end user of one conversation, as `Replica.conversation_token`.

        It needs the scope "submit" or "chat", and ends with this client's token or secret at the latest.
        """
        return await self._session.conversation_token(kind, key, expires_in)

    async def revoke_conversation_tokens(self, kind: str, key: Key) -> None:
        """End all tokens of a conversation, as `Replica.revoke_conversation_tokens`. It needs "submit" or "chat"."""
        await self._session.revoke_conversation_tokens(kind, key)

    async def erase_conversation(self, kind: str, key: Key, *, wait: Duration = WAIT_S) -> dict[str, Any]:
        """Remove a conversation from the disks of all replicas, as `Replica.erase_conversation`."""
        return await self._session.erase_conversation(kind, key, wait)

    async def erasure(self, kind: str, key: Key) -> dict[str, Any] | None:
        """The progress of a conversation's latest erasure, as `Replica.erasure`."""
        return await self._session.erasure(kind, key)

    async def export_conversation(self, kind: str, key: Key) -> dict[str, Any] | None:
        """All that is stored of a conversation, as `Replica.export_conversation`."""
        return await self._session.export_conversation(kind, key)

    async def memory_names(self, prefix: str = "", *, limit: int = 100, after: str = "") -> list[dict[str, Any]]:
        """The rows of `actonce memory ls --json`, by name. For the next page, pass the last "name" as `after`."""
        return await self._session.memory_names(prefix, limit=limit, after=after)

    async def schedule(
        self,
        name: str,
        kind: str,
        payload: object = None,
        *,
        cron: str | None = None,
        every: Duration | None = None,
        at: datetime | str | float | None = None,
        tz: str | None = None,
        missed: str | None = None,
        overlap: str = "skip",
        conversation: str | None = None,
    ) -> dict[str, Any]:
        """As `Replica.schedule`."""
        rules = {"cron": cron, "every": every, "at": at, "tz": tz, "missed": missed, "overlap": overlap}
        return await self._session.schedule(payload, name=name, kind=kind, conversation=conversation, **rules)

    async def unschedule(self, name: str, *, conversation: str | None = None) -> bool:
        """As `Replica.unschedule`."""
        return await self._session.change_schedule("delete", name, conversation)

    async def pause_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """As `Replica.pause_schedule`."""
        return await self._session.change_schedule("pause", name, conversation)

    async def resume_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """As `Replica.resume_schedule`."""
        return await self._session.change_schedule("resume", name, conversation)

    async def schedules(
        self, conversation: str | None = None, *, after: str = "", limit: int = 100
    ) -> list[dict[str, Any]]:
        """As `Replica.schedules`."""
        return await self._session.schedules(conversation, after=after, limit=limit)


class ClientHandle:
    """A task as a `Client` sees it. Its `id` is valid in every process: `client.handle(id)` finds it again."""

    id: str
    new: bool
    """False if the task existed before this `submit`, or if a retry met its own earlier attempt under a given key."""

    def __init__(self, session: Session, task: str, *, new: bool, exists: bool, owner: str = "") -> None:
        self._session = session
        self._exists = exists
        self._owner = owner
        self.id = task
        self.new = new

    def __repr__(self) -> str:
        return f"ClientHandle({self.id!r})"

    @overload
    async def result(self, timeout_s: Duration | None = None, *, returns: type[_Result]) -> _Result: ...
    @overload
    async def result(self, timeout_s: Duration | None = None, *, returns: Any = None) -> Any: ...
    async def result(self, timeout_s: Duration | None = None, *, returns: Any = None) -> Any:
        """Return the handler's result. Without `timeout_s` it waits indefinitely, even for an unknown task.

        Args:
            returns: the result's type, such as a dataclass or `list[Answer]`. Without it the result is plain data.

        Raises:
            PayloadInvalid: the result does not fit `returns`; the message has the field's path.
            TaskFailed: the last attempt failed; the message is its error.
            TimeoutError: no outcome within `timeout_s`. Until then, an outage of all replicas is waited out.
            Unreachable: without `timeout_s`, no replica answered for the client's `timeout_s`.
            ValueUnavailable: the result is large, and no reachable replica has an intact copy.
        """
        return await self._session.result(self.id, timeout_s, returns=returns)

    async def stream(self, *, allow_gaps: bool = False) -> AsyncGenerator[Any, None]:
        """Yield the events that the handler emits, as `Handle.stream` does, until the task has an outcome.

        If the replica fails, reading continues on another, and no event is repeated or skipped. A `StreamReset` means
        that the task has started again: discard the events before it.

        Raises:
            StreamLost: events are no longer kept, and `allow_gaps` is not set.
            NoSuchTask: as `cancel`.
            NeedsUpgrade: some replica of the mesh runs release 0.1.0.
        """
        reader = self._session.open_stream(self.id, allow_gaps=allow_gaps, task_exists=self._exists, owner=self._owner)
        try:
            while not isinstance(event := await self._session.next_event(reader), StreamEnd):
                yield event
        finally:
            await reader.close()

    async def signal(self, name: str, value: object = None, *, key: Key | None = None) -> bool:
        """Send a value to the task's `ctx.wait_for(name)`, as `Handle.signal` does. Retries never deliver it twice.

        Returns False if it repeats an earlier signal, which may be this call's own unanswered attempt.

        Raises:
            NoSuchTask: as `cancel`.
            WrongState, KeyReused, PayloadInvalid, PayloadTooLarge, NeedsUpgrade: as `Handle.signal`.
            NotSettled: it was not confirmed. Send it again; with a `key`, that is always safe.
        """
        return await self._session.signal(self.id, name, value, key=key, task_exists=self._exists)

    async def cancel(self) -> str:
        """Cancel the task. Returns "cancelled" or the state in which it had ended, as `Handle.cancel` does.

        Raises:
            NoSuchTask: no replica knows the task, though one has caught up with its peers.
            WrongState: the task is a polled source.
            NotSettled: the command was not confirmed. Repeat it.
        """
        return await self._session.cancel(self.id, task_exists=self._exists)

    async def status(self) -> str:
        """The task's state as `actonce tasks` shows it, such as "open", "running", "done" or "failed".

        Raises:
            NoSuchTask: as `cancel`.
        """
        return await self._session.task_status(self.id, task_exists=self._exists)
