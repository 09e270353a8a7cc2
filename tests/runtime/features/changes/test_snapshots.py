"""The changes to one object, made again on another that was built in the same way."""

import enum
import io
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest
from tests.marks import require

from actonce.features.changes.encoding import BYTES_MAX, Unstorable
from actonce.features.changes.sharing import Shared
from actonce.features.changes.snapshots import Snapshot

Pair = namedtuple("Pair", "left right")
Size = enum.StrEnum("Size", "small large")
CUSTOMERS = {"ada": {"visits": 0}}


@dataclass(frozen=True, slots=True)
class Line:
    item: str
    tags: list = field(default_factory=list)


class Point(msgspec.Struct, frozen=True):
    x: int


class Cart:
    def __init__(self):
        self._lines = [Line("a"), Line("b")]
        self.recent = deque([1, 2], maxlen=2)
        self.tags = {"new"}
        self.prices = OrderedDict(a=1, b=2)
        self.by_id = {UUID(int=1): []}


def dumped(state, change):
    before = Snapshot({"deps": state}, Shared(Cart, dumped, state))
    change(state)
    return before.dump(before.changes())


def restored(state, text):
    for change in Snapshot({"deps": state}, Shared(Cart, dumped, state)).load(text):
        change.apply()
    return state


def copied(value):
    return restored([], dumped([], lambda state: state.append(value)))[0]


def test_new_values_keep_their_types():
    values = [
        *(Line("a", [Size.large]), Point(1), Pair(1, (2,)), SimpleNamespace(a=b"\xff"), {1: {2}, (3,): frozenset("a")}),
        *(Counter("aab"), defaultdict(list, a=[1]), deque([1], 3), bytearray(b"a"), 2**70, float("inf"), "\ud83d"),
        *(datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")), date.max, timedelta(1, 2, 3)),
        *(Decimal("1.50"), UUID(int=7), Path("a/b")),
    ]
    assert repr(copied(values)) == repr(values)


class Markup(str):
    __slots__ = ()


def test_a_subclass_of_str_keeps_its_class():
    copy = copied(Markup("tea"))
    assert (type(copy), copy) == (Markup, "tea")


@pytest.mark.parametrize(
    "change",
    [
        lambda cart: cart._lines.pop(0),
        lambda cart: (cart._lines[0].tags.append("gift"), cart._lines.reverse()),
        lambda cart: cart.recent.append(3),
        lambda cart: cart.tags.symmetric_difference_update({"new", "old"}),
        lambda cart: cart.prices.move_to_end("a"),
        lambda cart: cart.by_id[UUID(int=1)].append(1),
        lambda cart: delattr(cart, "tags"),
    ],
)
def test_changes_in_place(change):
    cart = Cart()
    text = dumped(cart, change)
    assert vars(restored(Cart(), text)) == vars(cart) != vars(Cart())


class Slotted:
    __slots__ = ("__dict__", "later", "parts", "seen")

    def __init__(self, number):
        self.parts = [Line(str(number))]
        self.seen = {number}
        self.count = 1

    def __repr__(self):
        return repr((self.parts, sorted(self.seen), getattr(self, "later", "unset"), vars(self)))


@pytest.mark.parametrize("index", [0, 170, -1])
@pytest.mark.parametrize(
    "change",
    [
        lambda message: setattr(message, "later", None),
        lambda message: setattr(message, "parts", []),
        lambda message: setattr(message, "count", True),
        lambda message: vars(message).update(total=vars(message).pop("count")),
        lambda message: message.seen.add(-1),
        lambda message: message.seen.symmetric_difference_update({-1, *message.seen}),
        lambda message: message.parts[0].tags.append("gift"),
        lambda message: object.__setattr__(message.parts[0], "item", "tea"),
    ],
)
def test_one_change_in_a_long_history_of_objects_with_slots(change, index):
    def build():
        return list(map(Slotted, range(300)))

    history = build()
    text = dumped(history, lambda messages: change(messages[index]))
    assert repr(restored(build(), text)) == repr(history) != repr(build())


def test_an_object_in_two_places_stays_one():
    def change(cart):
        cart.current = Line("c", [cart, CUSTOMERS["ada"]])
        cart._lines.append(cart.current)

    cart = restored(Cart(), dumped(Cart(), change))
    assert cart.current is cart._lines[-1]
    assert list(map(id, cart.current.tags)) == [id(cart), id(CUSTOMERS["ada"])]


def test_what_a_global_holds_is_left_alone(monkeypatch):
    assert dumped([CUSTOMERS["ada"]], lambda state: monkeypatch.setitem(state[0], "visits", 1)) == "[]"


def test_state_that_a_global_dict_keeps_is_recorded(monkeypatch):
    monkeypatch.setitem(CUSTOMERS, "cart", Cart())
    assert "gift" in dumped(CUSTOMERS["cart"], lambda cart: cart.tags.add("gift"))


def test_a_list_that_is_loaded_with_the_change_does_not_get_it_twice():
    assert restored(["a", "b", "c"], dumped(["a"], lambda state: state.append("b"))) == ["a", "b", "c"]


def test_an_item_of_another_list_is_not_guessed():
    with pytest.raises(LookupError):
        restored([{}, {}], dumped([{}], lambda state: state[0].update(a=1)))


def test_a_deploy_may_add_a_field_with_a_default(monkeypatch):
    text = dumped([], lambda state: state.append(Line("a")))
    monkeypatch.setitem(globals(), "Line", make_dataclass("Line", ["item", "tags", ("count", int, 1)]))
    assert restored([], text) == [Line("a", [], 1)]


@pytest.mark.parametrize("make", [io.BytesIO, lambda: iter([]), lambda: "x" * BYTES_MAX])
def test_what_is_not_stored(make):
    with pytest.raises(Unstorable):
        dumped({}, lambda state: state.update(value=make()))


@pytest.mark.slow
def test_a_pydantic_model_is_not_validated_again():
    pydantic = require("pydantic")

    class Order(pydantic.BaseModel, extra="allow"):
        cents: int = 0
        link: pydantic.HttpUrl | None = None
        _notes: list = pydantic.PrivateAttr(default_factory=list)

        def model_post_init(self, context):
            self.cents *= 100

    def change(order):
        order.link = pydantic.HttpUrl("https://shop.example")
        order.next = Order(cents=2)
        order._notes.append("late")

    order = Order()
    assert restored(Order(), dumped(order, change)) == order


@pytest.mark.slow
def test_tables_keep_their_types():
    pandas = require("pandas")
    days = pandas.date_range("2030-01-01", periods=2, tz="Europe/Berlin")
    columns = {
        "text": ["a", None],
        "number": [1.5, None],
        "day": days,
        "any": [[1], Decimal(2)],
        "month": pandas.period_range("2030-01", periods=2, freq="M"),
    }
    frame = pandas.DataFrame(columns).assign(kind=pandas.Categorical(["x", "y"]), count=pandas.array([1, None]))
    for table in (
        frame,
        frame.set_index(days),
        frame.set_index(["kind", "day"]),
        frame[:0],
        frame[["text", "text"]],
        pandas.DataFrame(),
    ):
        pandas.testing.assert_frame_equal(copied(table), table)
    pandas.testing.assert_series_equal(copied(frame.number), frame.number)
    values = [frame.number.to_numpy(), frame.number.sum()]
    assert repr(copied(values)) == repr(values)
