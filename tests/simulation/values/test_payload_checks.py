"""A payload fits its annotation, loses no field in silence, and gets its defaults once."""

import enum
import itertools
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NewType, Protocol, TypedDict
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce import Json, PayloadInvalid, TaskFailed
from actonce.core.values import payloads
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import Packed, unpack_payload
from actonce.server.http.msgpack_body import with_type_notes
from actonce.tasks.intake.inbox import Inbox
from actonce.testing import Harness
from actonce_crdt import type_notes_of, unpack_value

ID = UUID(int=7)
numbers = itertools.count()


class Size(enum.Enum):
    SMALL = "s"


class Search(TypedDict):
    text: str
    since: date


class Named(Protocol):
    name: str


class Opaque:
    pass


@dataclass
class Purge:
    customer: str
    dry_run: bool = False


@dataclass
class Batch:
    purges: dict[str, list[Purge | None]]


class Loose(pydantic.BaseModel):
    purge: Purge


class Closed(pydantic.BaseModel, extra="forbid"):
    customer: str


def recording_agent(annotation, seen):
    """Its handler notes its payload in a first run and in a replay."""
    agent = new_agent("shop")

    async def note(ctx, payload):
        seen.append(payload)
        if ctx.attempt == 1:
            raise ValueError("once more")

    note.__annotations__ = {"payload": annotation}
    agent.task("note", retries=1)(note)

    @agent.task("spawn")
    async def spawn(ctx, payload):
        await ctx.gather(await ctx.spawn("note", payload))

    @agent.task("plan")
    async def plan(ctx, payload):
        await ctx.schedule("hourly", "note", payload, every="1h")

    return agent


def outcome_of_item(agent, payload):
    @agent.poll("1m", kind="note", name="rows")
    async def rows(ctx, cursor):
        return [("k", payload)], None

    async def scenario():
        lab = Lab(agent)
        await lab.form()
        await lab.sure(lambda: lab.state("note/k").done is not None)
        return unpack_value(lab.state("note/k").done.result)

    return run(scenario)


@pytest.mark.parametrize(
    ("annotation", "payload", "expected"),
    [
        (float, 40, 40),
        (str, ID, str(ID)),
        (str, Size.SMALL, "s"),
        (int | None, None, None),
        (NewType("Cents", int), 5, 5),
        (Sequence[str], ("a",), ["a"]),
        (tuple[int, str], [1, "a"], (1, "a")),
        (set[str], ["a"], {"a"}),
        (Path, "a/b", Path("a/b")),
        (Decimal, 12, Decimal(12)),
        (dict[int, str], {"7": "a"}, {7: "a"}),
        (Mapping[str, Any], Purge("ada"), {"customer": "ada", "dry_run": False}),
        (Search, {"text": "a", "since": "2030-01-02", "more": 1}, {"text": "a", "since": date(2030, 1, 2), "more": 1}),
        (Annotated[int, {"doc": "without a hash"}], 1, 1),
        (Json, {7: [1.5]}, {7: [1.5]}),
        (object, "a", "a"),
        (Named, {"name": "a"}, {"name": "a"}),
        (Opaque, {"for": "a decorator"}, {"for": "a decorator"}),
        (Loose, {"purge": {"customer": "ada", "more": 1}, "more": 1}, Loose(purge=Purge("ada"))),
        (Purge | dict, {"customer": "ada", "more": 1}, {"customer": "ada", "more": 1}),
        (Purge | dict, {"customer": "ada"}, Purge("ada")),
    ],
)
def test_a_correct_payload_arrives_as_its_annotation_says(annotation, payload, expected):
    seen = []
    with Harness(recording_agent(annotation, seen)) as bot:
        bot.submit("note", payload).result(within="1h")
    assert repr(seen) == repr([expected] * 2)


def test_a_default_of_none_admits_none():
    agent = new_agent("shop")

    @agent.task("greet")
    async def greet(ctx, name: str = None):  # noqa: RUF013
        return name

    with Harness(agent) as bot:
        assert bot.submit("greet").result() is None


@pytest.mark.parametrize(
    ("annotation", "payload", "message"),
    [
        (int, "40", "payload: expected int, got str"),
        (int, True, "expected int, got bool"),
        (bool, "false", "expected bool, got str"),
        (str, None, "expected str, got null"),
        (None, {"dry_run": True}, "expected null, got object"),
        (list[str], "abc", "expected array, got str"),
        (dict[str, int], {"tea": "2"}, r"payload\.tea: expected int"),
        (Search, {"text": 7}, r"payload\.text: expected str"),
        (Literal["a", "b"], "c", "expected 'a' or 'b'"),
        (datetime, "soon", "Invalid isoformat"),
        (Size, "xl", "not a valid Size"),
        (Purge, {"customer": "ada", "dryRun": True}, r"payload\.dryRun: Purge has no such field: .*'dry_run'"),
        (Batch, {"purges": {"a": [None, {"customer": "ada", "dry": 1}]}}, r"payload\.purges\.a\[1\]\.dry: Purge"),
        (Closed, {"customer": "ada", "more": 1}, "Extra inputs are not permitted"),
    ],
)
def test_a_wrong_payload_is_refused(annotation, payload, message):
    with Harness(recording_agent(annotation, [])) as bot, pytest.raises(PayloadInvalid, match=message):
        bot.submit("note", payload)


def test_a_child_or_an_item_of_the_wrong_type_fails():
    agent = recording_agent(int, seen := [])
    assert "expected int, got str" in outcome_of_item(agent, "40")
    with Harness(agent) as bot, pytest.raises(TaskFailed, match="expected int, got str"):
        bot.submit("spawn", "40").result()
    assert seen == []


def test_children_items_and_schedules_ignore_an_unknown_field():
    payload = {"customer": "ada", "more": 1}
    agent = recording_agent(Purge, seen := [])
    outcome_of_item(agent, payload)
    with Harness(agent) as bot:
        bot.submit("spawn", payload)
        bot.submit("plan", payload)
        bot.skip("70m")
    assert seen == [Purge("ada")] * 6


def test_a_declared_schedule_ignores_the_annotation_of_its_slot():
    agent = new_agent("shop")
    ticks = []

    @agent.every("1h")
    async def tick(ctx, _: None):
        ticks.append(1)

    with Harness(agent, schedules=True) as bot:
        bot.skip("1h")
    assert ticks


def test_a_task_from_before_the_upgrade_goes_on_with_a_wrong_type_and_so_does_its_child(monkeypatch):
    monkeypatch.setattr(Inbox, "_version_of_new_task", lambda self, parent: 0)
    with Harness(recording_agent(int, seen := [])) as bot:
        bot.submit("spawn", "40").result(within="1h")
    assert seen == ["40", "40"]


def test_a_stored_schedule_goes_on_with_a_wrong_type():
    with Harness(recording_agent(Any, seen := [])) as bot:
        bot.submit("plan", "40")
        bot.deploy(recording_agent(int, seen))
        bot.skip("70m")
    assert seen == ["40", "40"]


@dataclass
class Order:
    euros: int
    id: UUID = field(default_factory=uuid4)
    reference: str = ""

    def __post_init__(self):
        self.euros *= 100
        self.reference = self.reference or f"{self.id}/{next(numbers)}"


class Ticket(pydantic.BaseModel):
    euros: int
    id: UUID = pydantic.Field(default_factory=uuid4)
    key: pydantic.SecretStr | None = None
    _lock: Any = pydantic.PrivateAttr(default_factory=threading.Lock)


class Event(msgspec.Struct, tag=True):
    euros: int
    id: UUID = msgspec.field(default_factory=uuid4)


class Basket(TypedDict):
    orders: tuple[Order, ...]


def ids_in_two_runs(annotation, payload, kind="note"):
    with Harness(recording_agent(annotation, seen := [])) as bot:
        bot.submit(kind, payload).result(within="1h")
    return [(one["orders"][0] if isinstance(one, dict) else one).id for one in seen]


@pytest.mark.parametrize("kind", ["note", "spawn"])
@pytest.mark.parametrize(
    ("annotation", "payload"),
    [
        (Order, {"euros": 1}),
        (Ticket, {"euros": "1", "key": "hunter2"}),
        (Event | None, {"type": "Event", "euros": 1}),
        (Basket, {"orders": [{"euros": 1}]}),
    ],
)
def test_a_replay_gets_the_defaults_of_the_first_run(annotation, payload, kind):
    first, second = ids_in_two_runs(annotation, payload, kind)
    assert first == second


def test_the_check_notices_defaults_that_are_not_fixed(bug_patch):
    bug_patch.setattr(payloads, "has_used_defaults", lambda value, plain: False)
    first, second = ids_in_two_runs(Order, {"euros": 1})
    assert first != second


def test_a_fixed_payload_is_converted_once_and_keeps_its_unset_fields():
    order, again = (unpack_payload(packed, Order) for packed in [pack_payload("it", {"euros": 1}, fits=Order)] * 2)
    assert (order, order.euros) == (again, 100)
    ticket = unpack_payload(pack_payload("it", {"euros": 1, "key": "hunter2"}, fits=Ticket), Ticket)
    assert (ticket.model_fields_set, ticket.key.get_secret_value()) == ({"euros", "key"}, "hunter2")


def test_a_default_that_its_annotation_cannot_restore_is_made_again():
    @dataclass
    class Job:
        plan: Any = field(default_factory=lambda: Purge("ada"))
        size: object = Size.SMALL
        finish: Any = print
        price: Any = Decimal(12)

    assert unpack_payload(pack_payload("it", {}, fits=Job), Job) == Job()


def test_a_repeat_with_the_same_key_is_the_same_task():
    with Harness(recording_agent(Order, [])) as bot:
        assert [bot.submit("note", {"euros": 1}, key="k").new for _ in range(2)] == [True, False]


def test_an_item_and_each_occurrence_get_defaults_of_their_own():
    agent = recording_agent(Order, seen := [])
    outcome_of_item(agent, {"euros": 1})
    with Harness(agent) as bot:
        bot.submit("plan", {"euros": 1})
        bot.skip("130m")
    assert len(seen) == 6
    assert seen[0::2] == seen[1::2]
    assert len({order.id for order in seen}) == 3


def test_a_sender_without_all_rights_cannot_skip_validation_with_fixed_defaults():
    cheap = pack_payload("the payload", {"euros": 1}, fits=Order)
    sent = with_type_notes("the payload", {**unpack_value(cheap), "euros": 5}, type_notes_of(cheap), is_trusted=False)
    assert isinstance(sent, Packed)
    order = unpack_payload(pack_payload("the payload", sent, fits=Order), Order)
    assert order.euros == 500
    assert order.id != unpack_payload(cheap, Order).id
