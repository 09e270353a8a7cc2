"""The directory: one register with the layout of an agent's cells. Compare-and-set puts its changes in one order.

The value is the layout's JSON with one more field, `signatures`. A layout that was stored before cells signed theirs
lacks it, and counts until every cell is listed in `Layout.signing`.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Sequence
from typing import Any

from msgspec import MsgspecError, convert, json, to_builtins

from actonce.core.cells import Layout
from actonce.core.errors import ConfigError
from actonce.core.lock_service import LockRefused, LockService


class Directory:
    """One client's view of it. `read` and `replace` raise `LockError`."""

    def __init__(self, service: LockService, agent: str, secrets: Callable[[], Sequence[bytes]] = tuple) -> None:
        """`secrets` returns the current ones, since they change while a replica runs."""
        self.service = service
        self.layout: Layout | None = None
        """What this client has last read or written."""
        self._key = f"layout.{agent.replace('.', '=')}"
        self._secrets = secrets
        self._revision = 0
        self._fields: dict[str, Any] = {}
        self._signatures: frozenset[str] = frozenset()

    async def read(self) -> Layout | None:
        """It may be another deployment's: `check` it before you act on it."""
        found = await self.service.get(self._key)
        self._revision = 0 if found is None else found.revision
        self.layout = None
        try:
            if found is not None and found.value:
                self._fields = json.decode(found.value, type=dict[str, Any])
                self._signatures = convert(self._fields.pop("signatures", ()), frozenset[str])
                self.layout = convert(self._fields, Layout)
        except MsgspecError as error:
            raise LockRefused(f"{self._key} holds no layout ({error}): delete it, and the cells restore it") from None
        return self.layout

    async def replace(self, layout: Layout) -> None:
        """Write in place of what this client has last read or written. An equal layout keeps its other signatures."""
        fields = to_builtins(layout, order="deterministic")
        signatures = self._sign(fields) | (self._signatures if layout == self.layout else frozenset())
        value = json.encode(fields | {"signatures": signatures}, order="deterministic")
        self._revision = await self.service.put(self._key, value, self._revision)
        self.layout, self._fields, self._signatures = layout, fields, signatures

    @property
    def is_signed(self) -> bool:
        """Whether one of our secrets has signed `layout`."""
        return not self._signatures.isdisjoint(self._sign(self._fields))

    @property
    def lacks_signature(self) -> bool:
        """Whether one of them has not."""
        return not self._signatures >= self._sign(self._fields)

    def check(self, known: Layout | None = None) -> None:
        """Raise `ConfigError` unless `layout` may be of the deployment that has stored `known`.

        A copy of `known` needs no signature, so the cells get over any change of their secret.
        """
        layout = self.layout
        if layout is None or layout == known or self.is_signed:
            return
        if self._signatures:
            raise self.refusal("its layout is signed with another secret")
        if known is not None and known.cells.keys() <= known.signing and known.version <= layout.version:
            raise self.refusal("its layout is not signed, although all cells sign")

    def refusal(self, why: str) -> ConfigError:
        """The error for a directory that is another deployment's."""
        bucket = self.service.where.rpartition("/")[2]
        return ConfigError(
            f"the directory belongs to another deployment: {why}. Check --secret-file, and give each deployment a "
            f"bucket of its own in --directory. If the other is gone, run `nats kv del {bucket} {self._key}`"
        )

    def _sign(self, fields: dict[str, Any]) -> frozenset[str]:
        text = f"actonce {self._key} ".encode() + json.encode(fields, order="deterministic")
        return frozenset(hmac.new(secret, text, "sha256").hexdigest() for secret in self._secrets() or [b""])
