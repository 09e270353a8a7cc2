"""NATS JetStream as lock service: the registers are the keys of one key-value bucket (NATS ADR-8).

A key's revision is its number in the bucket's stream, which never goes back as long as the bucket is not deleted.
Writes carry `Nats-Expected-Last-Subject-Sequence`, so that the server decides between two. The bucket is made, with
storage on disk, when it is not there. Reads go to the stream's leader, not to the nearest copy.

Not guaranteed by NATS itself: that an acknowledged write outlives a *loss of power* of a single server, unless it
runs with `sync_interval: always`; or the kill of a clustered one before 2.10.23. For a cluster make the bucket
beforehand, with `nats kv add BUCKET --replicas 3 --storage file --ttl 168h`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import nats
import nats.errors
from nats.js import JetStreamContext
from nats.js.api import KeyValueConfig, StorageType, StreamConfig
from nats.js.errors import APIError, NotFoundError

from actonce.core.lock_address import LockAddress
from actonce.core.lock_service import (
    REQUEST_S,
    RETENTION_S,
    RETENTION_S_MIN,
    LockConflict,
    LockRefused,
    LockUnreachable,
    Register,
)
from actonce.locks.reasons import describe_cause
from actonce_transports import Tls
from actonce_transports.nats_client import NatsClient, create_replicated, is_refusal, open_client, time_limit
from actonce_transports.tls_service import ServiceTls

NO_JETSTREAM = "JetStream does not answer: it is still starting, or it is off (nats-server -js)"
NO_MESSAGE = 10037
WRONG_LAST_SEQUENCE = (10071, 10164)
"""JetStream's error codes for a write that expected another revision. The second comes from a bucket with replicas,
while another write of the same key is on its way to them."""


class NatsLocks:
    """`LockService` on one bucket. Connects when it is first asked, and anew after each failure."""

    def __init__(self, address: LockAddress, *, tls: Tls | None = None, permanent: bool = False) -> None:
        """With `permanent`, a bucket that is made never expires its keys, and has up to three copies."""
        self._permanent = permanent
        self._tls = ServiceTls(tls)
        if address.tls:
            self._tls.context()  # reading all authorities must not count against a request
        self.where = address.where
        self._address = address
        self._hosts = address.hosts
        self._stream = f"KV_{address.folder}"
        self._nats: NatsClient | None = None
        self._jetstream: JetStreamContext | None = None
        self._connecting = anyio.Lock()

    async def get(self, key: str) -> Register | None:
        """As `LockService`."""
        async with self._connection() as jetstream:
            try:
                found = await jetstream.get_last_msg(self._stream, self._subject(key), direct=False)
            except NotFoundError as error:
                if error.err_code != NO_MESSAGE:  # not the key is missing, but the bucket
                    raise
                return None
            return Register(found.data or b"", found.seq or 0)

    async def put(self, key: str, value: bytes, expected: int) -> int:
        """As `LockService`."""
        async with self._connection() as jetstream:
            try:
                headers = {"Nats-Expected-Last-Subject-Sequence": str(expected)}
                written = await jetstream.publish(self._subject(key), value, stream=self._stream, headers=headers)
            except APIError as error:
                if error.err_code in WRONG_LAST_SEQUENCE:
                    raise LockConflict(key) from None
                raise
            return written.seq

    async def aclose(self) -> None:
        """As `LockService`."""
        await self._drop()

    def _subject(self, key: str) -> str:
        return f"$KV.{self._address.folder}.{key}"

    @asynccontextmanager
    async def _connection(self) -> AsyncIterator[JetStreamContext]:
        """A connection for one request. After a failure other than a conflict the next request makes a new one."""
        hosts = self._hosts
        try:
            async with time_limit(REQUEST_S):
                yield await self._connected()
        except LockConflict, LockRefused:
            raise
        except TimeoutError:
            said = self._nats.last_error if self._nats is not None else None  # as that its user lacks a permission
            await self._rotate_hosts(hosts)
            raise LockUnreachable(f"no answer within {REQUEST_S:g} s{f' ({said})' if said else ''}") from None
        except APIError as error:
            await self._rotate_hosts(hosts)
            if error.code is None:  # nobody but the client said so
                raise LockUnreachable(NO_JETSTREAM) from None
            reason = f"{error.description or error} (code {error.err_code or error.code})"
            raise (LockUnreachable if error.code == 503 else LockRefused)(reason) from None
        except (nats.errors.Error, OSError) as error:
            await self._rotate_hosts(hosts)
            raise _to_lock_error(error, "ACTONCE_NATS_USER" if self._permanent else "ACTONCE_LOCK_USER") from None

    async def _connected(self) -> JetStreamContext:
        async with self._connecting:
            if self._nats is not None and self._jetstream is not None and self._nats.is_connected:
                return self._jetstream
            await self._drop()
            self._nats = await self._connect()
            jetstream = self._nats.jetstream(timeout=REQUEST_S)
            await self._check_bucket(jetstream)
            self._jetstream = jetstream  # not earlier: the next request would take it for checked
            return jetstream

    async def _connect(self) -> NatsClient:
        return await open_client(
            self._hosts,
            tls=self._tls.context() if self._address.tls else None,
            user=self._address.user,
            password=self._address.password,
            credentials_file=self._address.credentials_file,
            within_s=REQUEST_S,
        )

    async def _check_bucket(self, jetstream: JetStreamContext) -> None:
        try:
            config = (await jetstream.stream_info(self._stream)).config
        except NotFoundError:
            config = await self._make_bucket(jetstream)
        if config.storage == StorageType.MEMORY:
            raise LockRefused(
                f"bucket {self._address.folder!r} is in memory, so a restart forgets who holds what: make it anew with "
                "--storage file"
            )
        if 0 < (config.max_age or 0) < RETENTION_S_MIN:
            raise LockRefused(
                f"bucket {self._address.folder!r} forgets keys after {config.max_age:g} s, and at least "
                f"{RETENTION_S_MIN:g} s are needed: make it anew with a longer --ttl"
            )

    async def _make_bucket(self, jetstream: JetStreamContext) -> StreamConfig:
        async def create(copies: int) -> None:
            config = KeyValueConfig(
                bucket=self._address.folder,
                description="The tie-breaker's registers of Actonce agents",
                history=1,
                ttl=None if self._permanent else RETENTION_S,
                replicas=copies,
                storage=StorageType.FILE,
            )
            await jetstream.create_key_value(config)

        await (create_replicated(create) if self._permanent else create(1))
        return (await jetstream.stream_info(self._stream)).config

    async def _rotate_hosts(self, hosts: tuple[str, ...]) -> None:
        """A request failed that began with these hosts: the next one connects to the second of them first."""
        if self._hosts is hosts:  # else one that failed beside it has moved on already
            self._hosts = (*hosts[1:], hosts[0])
            await self._drop()

    async def _drop(self) -> None:
        client = self._nats
        self._nats = None
        self._jetstream = None
        if client is not None:
            await _close(client)


async def _close(client: NatsClient) -> None:
    with anyio.CancelScope(shield=True):
        await client.abort()


def _to_lock_error(error: Exception, variable: str) -> LockUnreachable | LockRefused:
    if isinstance(error, nats.errors.NoRespondersError):
        return LockUnreachable(NO_JETSTREAM)
    if is_refusal(error):
        return LockRefused(f"it wants other credentials: put them before the @ of the URL, or into {variable}")
    return LockUnreachable(describe_cause(error))
