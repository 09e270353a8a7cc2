"""The client for asyncio programs.

async with Client(["10.0.0.1:7420", "10.0.0.2:7420"], secret=secret) as client:
    handle = await client.submit("reply", {"text": "hello"}, key="message-1")
    print(await handle.result())
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable
from typing import TYPE_CHECKING, Any, Self, Unpack, overload

from actonce.client.cells import CellSession
from actonce.client.http_backend import TIMEOUT_S, HttpBackend
from actonce.client.network import AsyncNetwork
from actonce.client.operations import Operations, SubmitOptions, TaskOperations
from actonce.core.auth.tls_options import Tls
from actonce.core.durations import Duration
from actonce.core.signatures import Fitting, Handler, MaybeAwaitable


class ClientHandle[Result = Any](TaskOperations[Result]):
    """A task as a `Client` sees it. Its `id` is valid in every process: `client.handle(id)` finds it again."""


class Client(Operations[ClientHandle]):
    """Submits tasks and reads their results from a process that is no replica. It needs asyncio.

    Create one for each process, and share it between tasks. It connects on first use. Every call fails over between
    the replicas, and raises what `Replica` and `Handle` raise. In addition, any call may raise `Unreachable` if no
    replica answers within `timeout_s`, and `ConfigError` if its secret or token is refused.

    A signal that the client sends again after a failure counts once. `retry`, `drop`, `control` and
    `delete_conversation` are not safe to send twice. Once such a request may have arrived, the client raises
    `NotSettled` instead of sending it again.

    A client sends up to 64 requests at once. Further calls queue, and that time does not count towards `timeout_s`.
    It ignores proxy variables and redirects. If it has the addresses of all replicas, it reads a stream from the one
    that runs the task, so the mesh need not relay the events.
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
                `signal`, `result` and `stream`; "read" allows all that changes nothing; other changes need "admin".
            timeout_s: how long a call keeps trying while replicas are down, frozen or overloaded.
            tls: a client certificate, the authorities to trust at an https:// address, and whether to refuse a replica
                that cannot encrypt. With a secret or a token, connections are encrypted without it.

        Raises:
            ConfigError: an argument is malformed.
        """
        self._http = HttpBackend.from_options(
            addresses, secret=secret, token=token, timeout_s=timeout_s, network=AsyncNetwork(tls)
        )
        super().__init__(CellSession(self._http), ClientHandle)

    if TYPE_CHECKING:
        # The base class cannot give a type argument to its class of handles, so it cannot declare these.
        @overload
        async def submit(
            self, kind: str, payload: object, **options: Unpack[SubmitOptions[ClientHandle]]
        ) -> ClientHandle[Any]: ...
        @overload
        async def submit[P, R](
            self, kind: Handler[P, Awaitable[R]], payload: Fitting[P], **options: Unpack[SubmitOptions[ClientHandle]]
        ) -> ClientHandle[R]: ...
        @overload
        async def submit[P, R](
            self,
            kind: Handler[P, MaybeAwaitable[R]],
            payload: Fitting[P],
            **options: Unpack[SubmitOptions[ClientHandle]],
        ) -> ClientHandle[R]: ...
        async def submit(self, kind: Any, payload: Any, **options: Any) -> Any: ...

    def __repr__(self) -> str:
        return f"Client({self._http.addresses!r})"

    async def __aenter__(self) -> Self:
        """Return the client. It also works without `async with`."""
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Call `aclose`."""
        await self.aclose()

    async def aclose(self) -> None:
        """Close the connections. A later call opens new ones."""
        await self._http.router.network.close()
