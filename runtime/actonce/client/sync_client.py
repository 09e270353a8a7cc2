"""The client for programs without an event loop."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from datetime import datetime
from typing import Any, Self, TypeVar, overload

from actonce.client.erasure import WAIT_S
from actonce.client.network import BlockingNetwork, run_blocking
from actonce.client.session import TIMEOUT_S, Session, check_task
from actonce.client.streaming import StreamEnd
from actonce.core.auth.conversation_tokens import LIFETIME
from actonce.core.auth.tls_options import Tls
from actonce.core.durations import Duration
from actonce.core.naming import Key

_Result = TypeVar("_Result")


class SyncClient:
    """`Client` with blocking methods. Threads may share it, and it may be created before a fork."""

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        secret: bytes | str | None = None,
        token: str | None = None,
        timeout_s: Duration = TIMEOUT_S,
        tls: Tls | None = None,
    ) -> None:
        self._session = Session(
            addresses, secret=secret, token=token, timeout_s=timeout_s, network=BlockingNetwork(tls)
        )

    def __repr__(self) -> str:
        return f"SyncClient({self._session.addresses!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections, as leaving a `with` block does. A later call opens new ones."""
        run_blocking(self._session.router.network.close())

    def submit(
        self,
        kind: str,
        payload: object,
        *,
        key: Key | None = None,
        priority: int = 0,
        delay: Duration | None = None,
        not_before: datetime | float | str | None = None,
        after: Iterable[str | SyncClientHandle] = (),
        first_counts: bool = False,
        conversation: Key | None = None,
    ) -> SyncClientHandle:
        """See `Client.submit`."""
        submission = self._session.submit(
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
        task, new, owner = run_blocking(submission)
        return SyncClientHandle(self._session, task, new=new, exists=True, owner=owner)

    def handle(self, task: str) -> SyncClientHandle:
        """See `Client.handle`."""
        return SyncClientHandle(self._session, check_task(task), new=False, exists=False)

    @overload
    def result(self, task: str, timeout_s: Duration | None = None, *, returns: type[_Result]) -> _Result: ...
    @overload
    def result(self, task: str, timeout_s: Duration | None = None, *, returns: Any = None) -> Any: ...
    def result(self, task: str, timeout_s: Duration | None = None, *, returns: Any = None) -> Any:
        """See `Client.result`."""
        return self.handle(task).result(timeout_s, returns=returns)

    def stream(self, task: str, *, allow_gaps: bool = False) -> Generator[Any, None, None]:
        """See `Client.stream`."""
        return self.handle(task).stream(allow_gaps=allow_gaps)

    def signal(self, task: str, name: str, value: object = None, *, key: Key | None = None) -> bool:
        """See `Client.signal`."""
        return self.handle(task).signal(name, value, key=key)

    def cancel(self, task: str) -> str:
        """See `Client.cancel`."""
        return self.handle(task).cancel()

    @overload
    def status(self) -> dict[str, Any]: ...
    @overload
    def status(self, task: str) -> str: ...
    def status(self, task: str | None = None) -> dict[str, Any] | str:
        """See `Client.status`."""
        return run_blocking(self._session.mesh_status()) if task is None else self.handle(task).status()

    def explain(self, task: str) -> dict[str, Any] | None:
        """See `Client.explain`."""
        return run_blocking(self._session.explain(task))

    def recall(self, name: str, *, after: str = "") -> dict[str, Any] | None:
        """See `Client.recall`."""
        return run_blocking(self._session.recall(name, after=after))

    def conversation(self, kind: str, key: Key, *, name: str | None = None, after: str = "") -> dict[str, Any] | None:
        """See `Client.conversation`."""
        return run_blocking(self._session.conversation(kind, key, name=name, after=after))

    def conversation_token(self, kind: str, key: Key, *, expires_in: Duration = LIFETIME) -> str:
        """See `Client.conversation_token`."""
        return run_blocking(self._session.conversation_token(kind, key, expires_in))

    def revoke_conversation_tokens(self, kind: str, key: Key) -> None:
        """See `Client.revoke_conversation_tokens`."""
        run_blocking(self._session.revoke_conversation_tokens(kind, key))

    def erase_conversation(self, kind: str, key: Key, *, wait: Duration = WAIT_S) -> dict[str, Any]:
        """See `Client.erase_conversation`."""
        return run_blocking(self._session.erase_conversation(kind, key, wait))

    def erasure(self, kind: str, key: Key) -> dict[str, Any] | None:
        """See `Client.erasure`."""
        return run_blocking(self._session.erasure(kind, key))

    def export_conversation(self, kind: str, key: Key) -> dict[str, Any] | None:
        """See `Client.export_conversation`."""
        return run_blocking(self._session.export_conversation(kind, key))

    def memory_names(self, prefix: str = "", *, limit: int = 100, after: str = "") -> list[dict[str, Any]]:
        """See `Client.memory_names`."""
        return run_blocking(self._session.memory_names(prefix, limit=limit, after=after))

    def schedule(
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
        """See `Client.schedule`."""
        rules = {"cron": cron, "every": every, "at": at, "tz": tz, "missed": missed, "overlap": overlap}
        return run_blocking(self._session.schedule(payload, name=name, kind=kind, conversation=conversation, **rules))

    def unschedule(self, name: str, *, conversation: str | None = None) -> bool:
        """See `Client.unschedule`."""
        return run_blocking(self._session.change_schedule("delete", name, conversation))

    def pause_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """See `Client.pause_schedule`."""
        return run_blocking(self._session.change_schedule("pause", name, conversation))

    def resume_schedule(self, name: str, *, conversation: str | None = None) -> bool:
        """See `Client.resume_schedule`."""
        return run_blocking(self._session.change_schedule("resume", name, conversation))

    def schedules(self, conversation: str | None = None, *, after: str = "", limit: int = 100) -> list[dict[str, Any]]:
        """See `Client.schedules`."""
        return run_blocking(self._session.schedules(conversation, after=after, limit=limit))


class SyncClientHandle:
    """`ClientHandle` with blocking methods."""

    id: str
    new: bool

    def __init__(self, session: Session, task: str, *, new: bool, exists: bool, owner: str = "") -> None:
        self._session = session
        self._exists = exists
        self._owner = owner
        self.id = task
        self.new = new

    def __repr__(self) -> str:
        return f"SyncClientHandle({self.id!r})"

    @overload
    def result(self, timeout_s: Duration | None = None, *, returns: type[_Result]) -> _Result: ...
    @overload
    def result(self, timeout_s: Duration | None = None, *, returns: Any = None) -> Any: ...
    def result(self, timeout_s: Duration | None = None, *, returns: Any = None) -> Any:
        """See `ClientHandle.result`."""
        return run_blocking(self._session.result(self.id, timeout_s, returns=returns))

    def stream(self, *, allow_gaps: bool = False) -> Generator[Any, None, None]:
        """See `ClientHandle.stream`."""
        reader = self._session.open_stream(self.id, allow_gaps=allow_gaps, task_exists=self._exists, owner=self._owner)
        try:
            while not isinstance(event := run_blocking(self._session.next_event(reader)), StreamEnd):
                yield event
        finally:
            run_blocking(reader.close())

    def signal(self, name: str, value: object = None, *, key: Key | None = None) -> bool:
        """See `ClientHandle.signal`."""
        return run_blocking(self._session.signal(self.id, name, value, key=key, task_exists=self._exists))

    def cancel(self) -> str:
        """See `ClientHandle.cancel`."""
        return run_blocking(self._session.cancel(self.id, task_exists=self._exists))

    def status(self) -> str:
        """See `ClientHandle.status`."""
        return run_blocking(self._session.task_status(self.id, task_exists=self._exists))
