"""Checks what a caller asks for, and turns it into what is stored. Models read the errors, so each has a remedy."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from msgspec import Struct

from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadInvalid, PayloadTooLarge, ScheduleInvalid
from actonce.core.naming import key_text
from actonce.core.placement import Way
from actonce.core.settings import KEY_BYTES_MAX, Settings
from actonce.core.times import find_zone
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import has_model, unpack_payload, unpack_typed
from actonce.model.agent import Agent, TaskSpec
from actonce.model.concurrency import group_of
from actonce.model.conversations import conversation_id, split_conversation
from actonce.model.errands import ERRAND
from actonce.model.reclaim import RECLAIM
from actonce.model.schedule import (
    DAY_S,
    Cron,
    Every,
    EveryDays,
    Missed,
    Once,
    Overlap,
    Recurrence,
    check_one_region,
    check_rules,
    read_cron,
    read_every,
    read_once,
    read_zone,
    unless_blank,
)

PAYLOAD_BYTES_MAX = 16_384
"""The engine copies a payload into each occurrence, so it is never a blob."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Arguments:
    """Those of `Context.schedule`, unchecked."""

    name: str
    kind: str
    payload: object = None
    cron: str | None = None
    every: Duration | None = None
    at: datetime | str | float | None = None
    tz: str | None = None
    missed: Missed | None = None
    overlap: Overlap | None = "skip"


class Definition(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All that a caller has written for a schedule. It never changes."""

    name: str
    kind: str
    payload: bytes
    missed: Missed
    overlap: Overlap
    cron: str = ""
    zone: str = ""
    every_s: int = 0
    at: int = 0
    group: str = ""
    """Its tasks' group under the kind's `concurrency`."""

    @property
    def is_once(self) -> bool:
        return not self.cron and not self.every_s

    def rhythm(self, created: int) -> Recurrence:
        """Its occurrences, if it was created at this time."""
        if self.every_s and not self.zone:
            return Every(self.every_s, created)
        zone = find_zone(self.zone) or read_zone(self.zone)  # an EST that is already stored stays an offset
        if self.every_s:
            return EveryDays(self.every_s // DAY_S, created, zone)
        return Cron(self.cron, zone) if self.cron else Once(self.at, zone)


Define = Callable[[Arguments, str], Definition]
"""`define`, for one replica."""


def define(agent: Agent, settings: Settings, given: Arguments, conversation: str) -> Definition:
    """Check all that does not depend on the time or on other schedules. It runs the payload's validators.

    Raises:
        ScheduleInvalid: the message says what to write instead.
    """
    name = read_name(given.name)
    missed = unless_blank(given.missed) or ("once" if unless_blank(given.every) is None else "skip")
    overlap = unless_blank(given.overlap) or "skip"
    try:
        _check_kind(agent, given.kind, conversation)
        check_rules(missed, overlap, None)
        timing = _read_timing(given, settings.schedule_period_min_s)
    except ConfigError as error:
        raise ScheduleInvalid(str(error)) from None
    payload = pack_scheduled(given.payload, fits=agent.payload_type(given.kind))
    group = _group(agent.tasks[given.kind], payload)
    return Definition(
        name=name, kind=given.kind, payload=payload, missed=missed, overlap=overlap, group=group, **timing
    )


def _group(spec: TaskSpec, payload: bytes) -> str:
    if spec.concurrency is None:
        return ""
    try:
        return group_of(spec.kind, spec.concurrency, unpack_typed(payload, spec.payload_type, what="the payload"))
    except PayloadInvalid as error:
        raise ScheduleInvalid(str(error)) from None


def pack_scheduled(payload: object, *, fits: Any = None, with_type_notes: bool = False) -> bytes:
    """As `pack_payload`, with the limit and the error of a schedule. Each occurrence gets its own defaults.

    With `with_type_notes` it is only packed on its way from a worker process, and is checked later.
    """
    try:
        packed = pack_payload(
            "the payload", payload, with_type_notes=with_type_notes or has_model(fits), with_leaves=True
        )
        if not with_type_notes:
            unpack_payload(packed, fits)
    except (PayloadInvalid, PayloadTooLarge) as error:
        raise ScheduleInvalid(str(error)) from None
    if len(packed) > PAYLOAD_BYTES_MAX:
        raise ScheduleInvalid(
            f"the payload has {len(packed):,} bytes, and that of a schedule may have {PAYLOAD_BYTES_MAX:,}: shorten "
            "it, or keep the data in memory and pass its name"
        )
    return packed


def read_name(name: object) -> str:
    """Raises `ScheduleInvalid` if it cannot name a schedule."""
    try:
        return key_text(name)
    except PayloadInvalid:
        advice = f"use one line of text of 1 to {KEY_BYTES_MAX} bytes, such as 'standup'"
        raise ScheduleInvalid(f"name={repr(name)[:60]}: {advice}") from None


def read_conversation(conversation: object) -> str:
    """The id that a caller outside a handler gives, or "" for None. Raises `ScheduleInvalid`."""
    if unless_blank(conversation) is None:
        return ""
    try:
        kind, key = split_conversation(conversation if isinstance(conversation, str) else "")
        return conversation_id(key_text(kind), key)
    except PayloadInvalid:
        raise ScheduleInvalid(f"conversation={repr(conversation)[:60]}: write KIND/KEY, such as 'chat/ada'") from None


def _read_timing(given: Arguments, period_min_s: float) -> dict[str, Any]:
    line = unless_blank(given.cron)
    period = unless_blank(given.every)
    at = unless_blank(given.at)
    tz = unless_blank(given.tz)
    if sum(one is not None for one in (line, period, at)) != 1:
        raise ConfigError("give exactly one of cron='0 9 * * mon', every='2h' and at='2026-11-21T09:00:00Z'")
    if at is not None:
        once = read_once(at, tz)
        return {"at": once.at, "zone": str(once.zone)}
    if period is not None:
        period_s = read_every(period).period_s
        _check_period(f"every={period!r}", period_s, period_min_s)
        return {"every_s": period_s, "zone": "" if tz is None else _zone_of_period(period_s, tz)}
    cron = read_cron(line, tz, is_strict=True)
    if period_min_s > 60 or len(cron.line.split()) > 5:  # any other line passes, and the search takes milliseconds
        _check_period(f"cron={given.cron!r}", cron.shortest_gap_s(), period_min_s)
    return {"cron": cron.line, "zone": str(cron.zone)}


def _zone_of_period(period_s: int, tz: str) -> str:
    """Empty where it makes no difference: only whole days follow the clocks, and only some clocks change."""
    zone = read_zone(tz)
    if period_s % DAY_S:
        return ""
    check_one_region(tz)
    return str(zone) if zone.utcoffset(None) is None else ""


def _check_period(what: str, period_s: float, period_min_s: float) -> None:
    if period_s < period_min_s:
        raise ConfigError(
            f"{what} repeats after {period_s:g} s: leave at least {period_min_s:g} s between two occurrences "
            "(Settings.schedule_period_min_s)"
        )


def _check_kind(agent: Agent, kind: object, conversation: str) -> None:
    specs = {
        name: spec
        for name, spec in sorted(agent.tasks.items())
        if ":" not in name and name not in (RECLAIM, ERRAND) and spec.placement.way is not Way.LOCAL
    }
    kinds = ", ".join(specs) or "none"
    if not isinstance(kind, str) or kind not in specs:
        raise ConfigError(f"kind={repr(kind)[:60]} cannot be scheduled; these kinds can: {kinds}")
    spec = specs[kind]
    if not conversation:
        if spec.conversation is not None:
            raise ConfigError(
                f"{kind!r} runs in conversations: schedule it in a turn, or from outside with conversation='{kind}/KEY'"
            )
        return
    home = agent.tasks.get(split_conversation(conversation)[0])
    if home is None:
        raise ConfigError(f"conversation={conversation!r}: write KIND/KEY, with one of the kinds {kinds}")
    if (spec.declared_guard, spec.placement) != (home.declared_guard, home.placement):
        raise ConfigError(
            f"{kind!r} cannot run in a conversation of {home.kind!r}: use a kind that is also declared with "
            f"guard={home.declared_guard!r} and placement={str(home.placement)!r}"
        )
