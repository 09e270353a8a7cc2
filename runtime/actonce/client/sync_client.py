"""The client for programs without an event loop."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable
from typing import TYPE_CHECKING, Any, Self, Unpack, overload

from actonce.client.blocking_operations import BlockingOperations, BlockingTaskOperations
from actonce.client.cells import CellSession
from actonce.client.http_backend import TIMEOUT_S, HttpBackend
from actonce.client.network import BlockingNetwork, run_blocking
from actonce.client.operations import Operations, SubmitOptions, TaskOperations
from actonce.client.session import Session
from actonce.core.auth.tls_options import Tls
from actonce.core.durations import Duration
from actonce.core.signatures import Fitting, Handler, MaybeAwaitable
lazy from actonce.core.values.typed import FunctionTypes


class SyncClientHandle[Result = Any](BlockingTaskOperations[Result]):
    """`ClientHandle` with blocking methods."""

    id: str
    new: bool

    def __init__(
        self,
        session: Session,
        task: str,
        *,
        new: bool,
        exists: bool,
        owner: str = "",
        slot: int | None = None,
        types: FunctionTypes | None = None,
    ) -> None:
        self._operations = TaskOperations(session, task, new=new, exists=exists, owner=owner, slot=slot, types=types)
        self.id = task
        self.new = new

    def __repr__(self) -> str:
        return f"SyncClientHandle({self.id!r})"


class SyncClient(BlockingOperations[SyncClientHandle]):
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
        self._http = HttpBackend.from_options(
            addresses, secret=secret, token=token, timeout_s=timeout_s, network=BlockingNetwork(tls)
        )
        self._operations = Operations(CellSession(self._http), SyncClientHandle)

    if TYPE_CHECKING:
        # The base class cannot give a type argument to its class of handles, so it cannot declare these.
        @overload
        def submit(
            self, kind: str, payload: object, **options: Unpack[SubmitOptions[SyncClientHandle]]
        ) -> SyncClientHandle[Any]: ...
        @overload
        def submit[P, R](
            self,
            kind: Handler[P, Awaitable[R]],
            payload: Fitting[P],
            **options: Unpack[SubmitOptions[SyncClientHandle]],
        ) -> SyncClientHandle[R]: ...
        @overload
        def submit[P, R](
            self,
            kind: Handler[P, MaybeAwaitable[R]],
            payload: Fitting[P],
            **options: Unpack[SubmitOptions[SyncClientHandle]],
        ) -> SyncClientHandle[R]: ...
        def submit(self, kind: Any, payload: Any, **options: Any) -> Any: ...

    def __repr__(self) -> str:
        return f"SyncClient({self._http.addresses!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections, as leaving a `with` block does. A later call opens new ones."""
        run_blocking(self._http.router.network.close())
