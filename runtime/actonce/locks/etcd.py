"""etcd (3.4 or later) as lock service, by its JSON gateway: registers are keys, their revision is `mod_revision`.

`/v3/kv/txn` compares the revision and writes in one step; reads are linearizable, which is etcd's default. A key is
attached to an etcd lease of `RETENTION_S`, so that old keys expire; that lease decides nothing else. etcd's history
grows with each write until it is compacted: run it with `--auto-compaction-retention=1h`.

See https://etcd.io/docs/v3.4/dev-guide/api_grpc_gateway/.
"""

from __future__ import annotations

import base64
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import anyio
import httpx

from actonce.core.lock_address import LockAddress
from actonce.core.lock_service import (
    REQUEST_S,
    RETENTION_S,
    LockConflict,
    LockRefused,
    LockUnreachable,
    Register,
)
from actonce.locks.reasons import describe_cause
from actonce_transports import Tls
from actonce_transports.tls_service import ServiceTls

RETENTION_LEASE_RENEWED_S = 3_600.0
"""How long new keys are attached to one etcd lease before the next one is requested."""

LEASE_NOT_FOUND = "requested lease not found"
COMMON_NAME = (
    "with users enabled, its gateway takes no client certificate that has a common name: "
    "issue one without, and set ACTONCE_LOCK_USER and ACTONCE_LOCK_PASSWORD"
)
UNREACHABLE = {408, 429, 500, 502, 503, 504}
NOT_LOGGED_IN = ("user name is empty", "auth token", "revision of auth store is old")
"""The last is said of tokens that are JWT, once any user or role has changed since."""


class EtcdLocks:
    """`LockService` on the keys under one prefix."""

    def __init__(self, address: LockAddress, *, tls: Tls | None = None) -> None:
        self._tls = ServiceTls(tls, default=_trusted)
        self.where = address.where
        self._address = address
        self._urls = tuple(f"{'https' if address.tls else 'http'}://{host}" for host in address.hosts)
        self._client: httpx.AsyncClient | None = None
        self._token = ""
        self._lease = ""
        self._lease_until = 0.0

    async def get(self, key: str) -> Register | None:
        """As `LockService`."""
        answer = await self._request_with_timeout({"key": self._key(key)}, "kv/range")
        with self._reading_answer():
            for pair in answer.get("kvs", []):
                return Register(base64.b64decode(pair.get("value", "")), int(pair["mod_revision"]))
        return None

    async def put(self, key: str, value: bytes, expected: int) -> int:
        """As `LockService`."""
        name = self._key(key)
        compare = {"key": name, "target": "MOD", "result": "EQUAL", "mod_revision": str(expected)}
        write = {"key": name, "value": base64.b64encode(value).decode()}
        answer = await self._request_with_timeout({"compare": [compare], "success": [{"request_put": write}]}, "kv/txn")
        if not answer.get("succeeded"):
            raise LockConflict(key)
        with self._reading_answer():
            return int(answer["header"]["revision"])

    async def aclose(self) -> None:
        """As `LockService`."""
        client = self._client
        self._client = None
        if client is not None:
            await client.aclose()

    def _key(self, key: str) -> str:
        return base64.b64encode(f"{self._address.folder}/{key}".encode()).decode()

    async def _request_with_timeout(self, request: dict[str, Any], path: str) -> dict[str, Any]:
        """An answer in time. After a failure the next request begins at the next host."""
        urls = self._urls
        try:
            with anyio.fail_after(REQUEST_S):
                if "success" in request:
                    await self._attach_lease(request)
                try:
                    return await self._ask(path, request)
                except LockRefused as error:
                    if LEASE_NOT_FOUND not in str(error):
                        raise
                    self._lease_until = 0.0
                    await self._attach_lease(request)
                    return await self._ask(path, request)
        except (TimeoutError, LockUnreachable) as error:
            if self._urls is urls:  # else one that failed beside us has moved on already
                self._urls = (*urls[1:], urls[0])
            if isinstance(error, TimeoutError):
                raise LockUnreachable(f"no answer within {REQUEST_S:g} s") from None
            raise

    async def _attach_lease(self, request: dict[str, Any]) -> None:
        """Attach the write to an etcd lease, so that the key expires if it is not written for a long time."""
        now = anyio.current_time()
        if now >= self._lease_until:
            granted = await self._ask("lease/grant", {"TTL": str(int(RETENTION_S + RETENTION_LEASE_RENEWED_S))})
            with self._reading_answer():
                self._lease = str(int(granted["ID"]))
            self._lease_until = now + RETENTION_LEASE_RENEWED_S
        request["success"][0]["request_put"]["lease"] = self._lease

    async def _ask(self, path: str, request: dict[str, Any]) -> dict[str, Any]:
        """The first endpoint that can be connected to. Once a request has left, no other endpoint gets it."""
        failure = LockUnreachable("no host")
        for url in self._urls:
            try:
                return await self._post(f"{url}/v3/{path}", request)
            except httpx.ConnectError as error:
                failure = LockUnreachable(describe_cause(error))
            except (httpx.HTTPError, OSError) as error:
                raise LockUnreachable(describe_cause(error)) from None
        raise failure

    async def _post(self, url: str, request: dict[str, Any], *, again: bool = True) -> dict[str, Any]:
        verify = self._tls.context() if self._address.tls else False  # each time: it reads renewed certificates
        if self._client is None:
            self._client = httpx.AsyncClient(verify=verify, timeout=None, trust_env=False)
        headers = {"Authorization": self._token} if self._token else {}
        response = await self._client.post(url, json=request, headers=headers)
        try:
            answer = response.json()
        except ValueError, RecursionError:
            answer = None
        if not isinstance(answer, dict):
            if response.status_code in UNREACHABLE:  # of a proxy before it: the write may have been done
                raise LockUnreachable(f"HTTP {response.status_code}")
            if "CommonName" in response.text:
                raise LockRefused(COMMON_NAME)
            raise LockRefused(f"{url} does not answer as etcd does (HTTP {response.status_code}): look at the URL")
        if response.status_code == 200:
            return answer
        reason = str(answer.get("message") or answer.get("error") or f"HTTP {response.status_code}")
        if again and self._address.user and any(words in reason for words in NOT_LOGGED_IN):
            await self._log_in(url.partition("/v3/")[0])
            return await self._post(url, request, again=False)
        if response.status_code in UNREACHABLE and "user" not in reason:
            raise LockUnreachable(reason)
        raise LockRefused(reason)

    async def _log_in(self, url: str) -> None:
        self._token = ""
        who = {"name": self._address.user, "password": self._address.password}
        answer = await self._post(f"{url}/v3/auth/authenticate", who, again=False)
        with self._reading_answer():
            self._token = answer["token"].encode("ascii").decode()

    @contextmanager
    def _reading_answer(self) -> Iterator[None]:
        """Turn a missing or mistyped field into `LockRefused`."""
        try:
            yield
        except LookupError, TypeError, ValueError, AttributeError, OverflowError:
            raise LockRefused(f"{self.where} does not answer as etcd does: look at the URL") from None


def _trusted() -> ssl.SSLContext:
    """What sinks trust, and what the host does: the certificate of an etcd is mostly its owner's."""
    context = httpx.create_ssl_context()
    context.load_default_certs()
    return context
