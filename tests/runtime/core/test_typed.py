"""Typed values go through their stored form and through JSON, and come back as their annotation says."""

from __future__ import annotations

import enum
import functools
import json
import subprocess
import sys
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID

import msgspec
import pydantic
import pytest

import actonce
from actonce.core.errors import PayloadInvalid
from actonce.core.naming import key_text
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import payload_type, restore, return_type, to_json
from actonce.sim.examples import make_example
from actonce_crdt import same_value, unpack_value

if TYPE_CHECKING:
    from collections.abc import Hashable as OnlyForCheckers

T = TypeVar("T")
UserId = NewType("UserId", UUID)
WHEN = datetime(2026, 3, 1, 9, 30, 0, 5, timezone(timedelta(hours=2)))
ID = UUID(int=7)


class Size(enum.Enum):
    SMALL = "s"
    LARGE = 2


class Point(NamedTuple):
    x: int
    at: date


class Extra(TypedDict):
    at: datetime


@dataclass(frozen=True)
class Line:
    price: Decimal
    count: int = 1


@dataclass
class Everything:
    at: datetime
    naive: datetime
    clock: time
    took: timedelta
    user: UserId
    data: bytes
    size: Size
    lines: Sequence[Line]
    by_number: Mapping[int, Line]
    by_id: dict[UUID, float]
    tags: frozenset[str]
    pair: tuple[int, Line | None]
    point: Point
    extra: Extra
    file: Path
    unknown: OnlyForCheckers
    positive: Annotated[int, msgspec.Meta(gt=0)]
    note: str = None
    total: int = field(init=False, default=0)


class Attachment(pydantic.BaseModel):
    data: bytes
    name: str = pydantic.Field(alias="fileName")


class Mail(pydantic.BaseModel):
    at: datetime
    id: UUID
    price: Decimal
    site: pydantic.HttpUrl
    sent_by: str = pydantic.Field(serialization_alias="sentBy")
    files: list[Attachment]
    line: Line | None = None
    tags: set[int] = set()


class Strict(pydantic.BaseModel, strict=True):
    at: datetime
    count: int


class Event(msgspec.Struct, tag=True, rename="camel", omit_defaults=True, frozen=True):
    sent_at: datetime
    id: UUID
    price: Decimal
    data: bytes
    line: Line
    file: Attachment | None = None
    tags: frozenset[str] = frozenset()


@dataclass
class Page(Generic[T]):
    items: list[T]


@dataclass
class Lines(Page[Line]):
    pass


@dataclass
class Tree:
    children: list[Tree]


@dataclass
class Approve:
    id: int


@dataclass
class Reject:
    id: int


@dataclass
class Explained:
    id: int
    reason: str = ""


@dataclass
class Cat:
    type: Literal["cat"] = "cat"


@dataclass
class Dog:
    type: Literal["dog"] = "dog"


LINE = Line(Decimal("19.90"), 10**30)
FILE = Attachment(data=b"\xff\x00", fileName="a")
MAIL = Mail(at=WHEN, id=ID, price="1.10", site="https://example.org/", sent_by="x", files=[FILE], line=LINE, tags={2})
EVENT = Event(WHEN, ID, Decimal("1.10"), b"\xff", LINE, FILE, frozenset("ab"))
EVERYTHING = Everything(
    at=WHEN,
    naive=datetime(2026, 1, 1),
    clock=time(9, 30),
    took=timedelta(days=-1, microseconds=3),
    user=ID,
    data=b"\xff\x00",
    size=Size.LARGE,
    lines=[LINE],
    by_number={2: LINE, 1: LINE},
    by_id={ID: 1.5},
    tags=frozenset("abc"),
    pair=(1, None),
    point=Point(1, date(2026, 1, 2)),
    extra={"at": WHEN},
    file=Path("a/b"),
    unknown=[1],
    positive=1,
)
EVERYTHING.total = 5


def stored(value):
    return unpack_value(pack_payload("the payload", value))


@pytest.mark.parametrize(
    ("value", "annotation"),
    [
        (EVERYTHING, Everything),
        (MAIL, Mail),
        (EVENT, Event),
        (Strict(at=WHEN, count=1), Strict),
        (pydantic.RootModel[list[bytes]]([b"\xff"]), pydantic.RootModel[list[bytes]]),
        ([MAIL, EVENT, LINE, None, "text"], list[Line | Event | Mail | str | None]),
        ({"a": (LINE,)}, dict[str, tuple[Line, ...]]),
        (None, Line | None),
        (Page([LINE]), Page[Line]),
        (Lines([LINE]), Lines),
        (Tree([Tree([])]), Tree),
        ([Dog(), Cat()], list[Cat | Dog]),
        ([Explained(1), Approve(1)], list[Explained | Approve]),
        ([{"id": 1, "other": 2}, Approve(1)], list[dict | Approve]),
        (Attachment(data=b"", fileName="cut \ud83d"), Attachment),
        (datetime(2026, 1, 1, tzinfo=UTC), datetime),
        ([ID], list[UUID]),
        (b"\xff", bytes),
        (Size.SMALL, Size),
    ],
)
def test_a_value_comes_back_from_storage_and_from_json(value, annotation):
    for plain in (stored(value), json.loads(json.dumps(to_json(value))), to_json(stored(value))):
        assert restore(plain, annotation, what="the payload") == value


def test_the_stored_form_is_plain_data_under_the_public_field_names():
    assert stored(Event(WHEN, ID, Decimal("1.10"), b"\xff", Line(Decimal(2)))) == {
        "type": "Event",
        "sentAt": "2026-03-01T09:30:00.000005+02:00",
        "id": str(ID),
        "price": "1.10",
        "data": b"\xff",
        "line": {"price": "2", "count": 1},
    }
    assert to_json(FILE) == {"data": "/wA=", "fileName": "a"}


def test_equal_sets_are_stored_alike():
    one, other = (pack_payload("the payload", Page(members)) for members in ({0, 8}, {8, 0}))
    assert list({0, 8}) != list({8, 0})
    assert same_value(one, other)


@pytest.mark.parametrize(
    ("value", "annotation", "message"),
    [
        ({"items": [{"price": "1"}, {"price": "x"}]}, Lines, r"payload\.items\[1\]\.price: invalid decimal"),
        ({"items": [{}]}, Lines, r"payload\.items\[0\]\.price: this field is required"),
        ({"price": 1, "count": True}, Line | None, r"payload\.count: expected int, got bool"),
        ("text", Line, "payload: expected object, got str"),
        (3, Line | Cat, "payload: expected Line or Cat, got int"),
        ({"price": "1", "count": "2"}, Approve | Line, r"payload\.count: expected int"),
        ({"id": 1}, Approve | Reject, "payload: it fits Approve and Reject alike"),
        ({**to_json(MAIL), "files": [{"data": "!", "fileName": "a"}]}, Mail, r"payload\.files\[0\]\.data: .*base64"),
        ({**to_json(MAIL), "id": "7"}, Mail, r"payload\.id: Input should be a valid UUID"),
        ({"at": WHEN.isoformat(), "count": "1"}, Strict, r"payload\.count: Input should be a valid integer"),
        ({**to_json(EVENT), "line": {}}, Event, r"payload\.line\.price: this field is required"),
        ({**to_json(EVENT), "file": {"data": ""}}, Event, r"payload\.file: fileName: this field is required"),
        ({**to_json(EVERYTHING), "positive": 0}, Everything, r"payload\.positive: expected int >= 1"),
        ({**to_json(EVERYTHING), "at": "soon"}, Everything, r"payload\.at: .*Invalid isoformat"),
        ({"\x1b[2J": 1}, dict[str, Line], r"payload\['\\x1b\[2J'\]: expected object"),
    ],
)
def test_a_misfit_is_refused_with_its_path(value, annotation, message):
    with pytest.raises(PayloadInvalid, match=f"^the payload does not fit its type: {message}"):
        restore(value, annotation, what="the payload")


def test_a_check_of_the_class_refuses_the_value():
    @dataclass
    class Checked:
        def __post_init__(self):
            raise KeyError("no")

    with pytest.raises(PayloadInvalid, match="payload: KeyError: 'no'"):
        restore({}, Checked, what="the payload")


def test_what_would_be_stored_wrongly_is_refused():
    class Login(pydantic.BaseModel):
        password: pydantic.SecretStr

    cycle = Tree([])
    cycle.children += [cycle, cycle]
    for value, message in [
        (Login(password="x"), r"payload\.password: a SecretStr would be stored and shown as plain text"),
        (cycle, "nested deeper than 32 levels"),
        (Page([object()]), r"payload\.items\[0\]: object is not JSON-like"),
        ([LINE, {1}], r"payload\[1\]: set is not JSON-like"),
        ({1.5: LINE}, "payload: a key is float, not str or int"),
        (Line, "type is not JSON-like"),
    ]:
        with pytest.raises(PayloadInvalid, match=message):
            stored(value)


def test_integer_keys_come_back_from_the_stored_form_and_from_json():
    class Typed(pydantic.BaseModel):
        names: dict[int, str]
        extra: dict

    class Struct(msgspec.Struct):
        names: dict[int, str]
        extra: dict

    for cls in (Typed, Struct):
        value = cls(names={7: "a"}, extra={8: "b"})
        assert restore(stored(value), cls, what="the payload") == value
        assert restore(to_json(value), cls, what="the payload") == cls(names={7: "a"}, extra={"8": "b"})


class Opaque:
    pass


@pytest.mark.parametrize(
    "annotation",
    [None, Any, dict, str, list[int], dict[str, Any], Opaque, list[Opaque], Point, datetime, Size, str | bytes],
)
@pytest.mark.parametrize("value", [{"at": "2026-01-01T00:00:00Z"}, "test", [1.5, "x"], None])
def test_other_annotations_leave_a_value_alone(annotation, value):
    assert restore(value, annotation, what="the payload") is value


def test_annotations_are_found_through_wrappers_and_one_by_one():
    def traced(function):
        @functools.wraps(function)
        def wrapper(ctx, payload):
            return function(ctx, payload)

        return wrapper

    def handler(ctx: OnlyForCheckers, line: Line, more: int = 0) -> Awaitable[list[Mail]]: ...

    class Bot:
        def __call__(self, ctx, line: Line) -> list[Mail]: ...

    for function in (handler, traced(handler), functools.partial(handler, more=1), Bot(), Bot().__call__):
        assert payload_type(function) is Line
        assert return_type(function) == list[Mail]
    assert return_type(Line) is Line
    assert [return_type(one) for one in (len, dict, lambda: 1, "".join)] == [None] * 4


def test_local_classes_are_found():
    @dataclass
    class Inner:
        at: date

    @dataclass
    class Outer:
        inner: list[Inner]

    def handler(ctx, outer: Outer): ...

    found = restore({"inner": [{"at": "2026-01-02"}]}, payload_type(handler), what="the payload")
    assert found == Outer([Inner(date(2026, 1, 2))])


def test_a_decorated_handler_gets_its_model_even_if_the_decorator_holds_the_class():
    def checked(cls):
        def decorate(function):
            @functools.wraps(function)
            def wrapper(ctx, payload):
                assert isinstance(payload, cls)
                return function(ctx, payload)

            return wrapper

        return decorate

    @checked(Line)
    def handler(ctx, line: Line): ...

    assert payload_type(handler) is Line


def test_handlers_without_a_model_get_plain_data(caplog):
    def any_json(ctx, payload: actonce.Json) -> actonce.Json: ...

    def unresolved(ctx, payload: OnlyForCheckers) -> OnlyForCheckers: ...

    assert [payload_type(one) for one in (any_json, lambda *args: None)] == [None] * 2
    assert not caplog.records
    assert (payload_type(unresolved), return_type(unresolved), return_type(any_json)) == (None, None, None)
    assert "name 'OnlyForCheckers' is not defined" in caplog.text


@pytest.mark.parametrize("annotation", [Everything, Attachment, Event, Lines, Tree, list[Cat | Dog], Strict, datetime])
def test_an_example_is_made_up_for_a_type(annotation):
    example = make_example(annotation)
    assert restore(stored(example), annotation, what="the payload") != example


def test_no_example_is_made_up_against_the_checks_of_a_type():
    assert make_example(Mail) is None


@pytest.mark.slow
def test_pydantic_is_never_imported():
    program = """
import dataclasses, sys, actonce
from actonce.core.values.payloads import pack_payload
Order = dataclasses.make_dataclass("Order", [("id", int)])
actonce.Replica
pack_payload("the payload", Order(1), fits=Order)
assert not [name for name in sys.modules if name.startswith("pydantic")]
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=120)


@pytest.mark.parametrize("key", [7, -1, 10**30, ID, "7", "a b", "\u0645\u06cc\u200c\u0631", "1\u202fAM", "\U0001fa77"])
def test_ordinary_keys_are_their_text(key):
    assert key_text(key) == str(key)


@pytest.mark.parametrize("key", ["", None, True, 1.5, b"x", "a\n", "\x1b", "\x9b", "\u2028", "\ud83d", "é" * 101])
def test_other_keys_are_refused(key):
    with pytest.raises(PayloadInvalid):
        key_text(key)
