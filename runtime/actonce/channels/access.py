"""Who may talk to a bot: the option `allow=` of a channel."""

from __future__ import annotations

import inspect
import logging
import re
from collections.abc import Callable, Collection, Iterable
from typing import Any, TypeAlias

from actonce.core.errors import ConfigError, told
from actonce.model.conversations import check_key_function

log = logging.getLogger("actonce.sources")

Ids: TypeAlias = str | int | Collection[str | int]
Allow: TypeAlias = Ids | Callable[[Any], object] | None

ANYONE = "anyone"
"""The `allow=` of a public bot."""
REMEMBERED_MAX = 10_000


class Recent:
    """The latest keys that were seen."""

    def __init__(self) -> None:
        self._keys: dict[object, None] = {}

    def add(self, key: object) -> bool:
        """Return whether it is new."""
        if key in self._keys:
            return False
        self._keys[key] = None
        if len(self._keys) > REMEMBERED_MAX:
            del self._keys[next(iter(self._keys))]
        return True


def read_ids(option: str, given: object, pattern: str) -> list[str]:
    """
    Raises:
        ConfigError: one is no id, and so would match nobody.
    """
    ids = list(given) if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given]
    for one in ids:
        if not isinstance(one, str | int) or not re.fullmatch(pattern, str(one).strip()):
            raise ConfigError(f"{option}: {one!r} is not an id on this service; give a list of ids, not of names")
    return sorted({str(one).strip() for one in ids})


class Access:
    """Decides on each message, and logs whom it refuses.

    Args:
        id_pattern: what the service's ids of senders and chats look like.
    """

    def __init__(self, allow: Allow, *, name: str, id_pattern: str) -> None:
        self._name = name
        self.is_declared = allow is not None
        self._is_open = allow == ANYONE
        self._predicate = allow if callable(allow) else None
        check_key_function(self._predicate, option="allow")
        has_ids = self.is_declared and not self._is_open and self._predicate is None
        self._ids = frozenset(read_ids("allow", allow, id_pattern) if has_ids else ())
        self._logged = Recent()

    def allows(self, message: object, *, sender: str, chat: str, parents: Iterable[str | None] = ()) -> bool:
        """Whether the message may become a task. A predicate that fails refuses it."""
        if self._is_open or not self._ids.isdisjoint((sender, chat, *parents)) or self._ask_predicate(message):
            return True
        if self._logged.add((sender, chat)):
            log.warning(
                "%s: refused sender %a in chat %a; to answer, add either id to allow=", self._name, sender, chat
            )
        return False

    def _ask_predicate(self, message: object) -> bool:
        if self._predicate is None:
            return False
        try:
            answer = self._predicate(message)
            if inspect.isawaitable(answer):  # it would count as true
                raise TypeError("it must be a sync function")
            return bool(answer)
        except Exception as error:
            log.error("%s: allow= failed, so the message is refused: %a", self._name, told(error))
            return False
