"""An instance of the annotated class comes back equal from its packed form, or is refused with the field's path."""

import dataclasses
import re
import threading
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import InitVar, dataclass, field
from datetime import date, datetime
from fractions import Fraction
from functools import cached_property
from http import HTTPStatus
from typing import Annotated, Any, Generic, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import numpy
import pydantic
import pytest

from actonce.core.errors import PayloadInvalid
from actonce.core.values.exact.notes import distrust, without_hidden
from actonce.core.values.payloads import pack_payload
from actonce.core.values.typed import unpack_typed
from actonce_crdt import BlobRef, add_type_notes, same_value, type_notes_of, unpack_value, without_type_notes

from .generated_models import Generator, anatomy

T = TypeVar("T")
Cents = Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


class Charge(pydantic.BaseModel):
    amount: Cents
    note: str | None = None


class Profile(pydantic.BaseModel):
    name: str = pydantic.Field(default="", min_length=0, max_length=5)
    email: str | None = None
    hash: str = pydantic.Field(default="", exclude=True)
    _visits: int = 0


@dataclass
class Approve:
    order: int


@dataclass
class Reject:
    order: int


@dataclass
class Bill:
    charges: list[Charge]
    id: str = ""


def pack(value):
    return pack_payload("the value", value, with_type_notes=True)


def back(value, annotation=None, *, edit=lambda notes: notes):
    packed = pack(value)
    packed = add_type_notes(without_type_notes(packed), edit(type_notes_of(packed)))
    return unpack_typed(packed, annotation or type(value), what="the value")


def model(name, /, __validators__=None, **fields):
    """A class of this module, as it is before or after a deploy."""
    return pydantic.create_model(name, __module__=__name__, __validators__=__validators__, **fields)


def test_generated_values_come_back_equal_and_keep_their_plain_form():
    for seed in range(150):
        annotation, value = Generator(seed).case()
        assert anatomy(back(value, annotation)) == anatomy(value), f"seed {seed}"
        assert without_type_notes(pack(value)) == pack_payload("the value", value), f"seed {seed}"


def test_stored_notes_stay_readable():
    """The bytes were written by the first code that had notes. Never record them again."""
    packed = bytes.fromhex(
        "c9000000f60200929494a643686172676591cebaf96cf0ceef560abd9293a6616d6f756e74a0ceaca9584493a46e6f7465a0ce059f87"
        "ad94a442696c6c91ce4dda9dc6ce61b07e669293a763686172676573a0ce0b4ae4cc93a26964a0cea6e0c2d594a750726f66696c6591"
        "ce7a385ce3ce520a067e9393a46e616d65a0ce7f3bb1aa93a5656d61696ca0ce059f87ad93a468617368a0cedd70a37f94a652656a65"
        "637491cec408b53fce61b07e669193a56f72646572a0ce73a0f142930200939704010192930200919704000292c0c0028080c0008080"
        "9704020393c0c09300a178c0028081a75f766973697473930000c09704030491c00080809382a7636861726765739182a6616d6f756e"
        "74cd01f4a46e6f7465c0a26964a082a46e616d65a3416461a5656d61696cc081a56f7264657201"
    )
    found = unpack_typed(packed, list[Bill | Profile | Approve | Reject], what="the value")
    assert anatomy(found) == anatomy([Bill([Charge(amount=5)]), Profile(name="Ada", hash="x"), Reject(1)])


def test_plain_values_have_no_notes():
    for value in ({"a": [1, (2,)]}, "2026-01-02", None):
        assert not type_notes_of(pack(value))


def test_notes_take_no_part_in_comparisons():
    noted = pack(Charge(amount=5))
    plain = pack({"note": None, "amount": 500})
    forms = [noted, plain, BlobRef.of(noted).encode(), BlobRef.of(plain).encode()]
    assert all(same_value(one, other) for one in forms for other in forms)
    assert not any(same_value(one, pack(Charge(amount=6))) for one in forms)
    assert unpack_value(noted) == {"amount": 500, "note": None}


def test_input_from_outside_is_validated_and_an_instance_in_it_is_not():
    assert back({"amount": 5}, Charge).amount == 500
    assert back({"charges": [{"amount": 5}, Charge(amount=5)]}, Bill) == Bill([Charge(amount=5)] * 2)
    assert back(Bill([{"amount": 5}, Charge(amount=5)])) == Bill([Charge(amount=5)] * 2)


def test_an_instance_of_another_class_is_validated():
    converted = back(model("Request", amount=(int, ...), note=(str | None, None))(amount=5), Charge)
    assert (converted.amount, converted.model_fields_set) == (500, {"amount"})


def test_the_documented_conversions_stay():
    @dataclass
    class Loose:
        anything: Any
        lines: Sequence[int]

    assert back(Bill((Charge(amount=5),), UUID(int=7))) == Bill([Charge(amount=5)], str(UUID(int=7)))
    assert back(Loose(Approve(1), (1,))) == Loose({"order": 1}, (1,))
    assert back((Approve(1),), Sequence[Approve]) == [Approve(1)]


def test_a_dataclass_or_struct_that_does_not_fit_is_refused():
    class Person(msgspec.Struct):
        age: Annotated[int, msgspec.Meta(gt=0)]

    for value, message in [(Approve("1"), r"value\.order: expected int"), (Person(0), r"value\.age: expected int >=")]:
        with pytest.raises(PayloadInvalid, match=message):
            back(value)


def test_a_subclass_is_kept_and_is_never_validated_again():
    class Refund(Charge):
        reason: str = "broken"

    assert back(Refund(amount=5), Charge) == Refund(amount=5)
    assert back(Bill([Refund(amount=5)])) == Bill([Refund(amount=5)])


def test_generic_classes():
    class Page(pydantic.BaseModel, Generic[T]):
        items: list[T]

    @dataclass
    class Box(Generic[T]):
        item: T

    charge = Charge(amount=5)
    assert back(Page(items=[charge]), Page[Charge]).items == [charge]
    assert back(Box(Page[Charge](items=[charge])), Box[Page[Charge]]).item.items == [charge]
    assert back(pydantic.RootModel[list[Cents]]([5])).root == [500]


def test_values_keep_the_settings_that_equality_ignores():
    twice = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    fields = {"at": datetime, "groups": defaultdict[str, list[int]], "last": deque[int], "numbers": Iterable[int]}
    cls = model("Plan", **{name: (annotation, ...) for name, annotation in fields.items()})
    found = back(cls(at=twice, groups={}, last=deque([1], 1), numbers=[1, 2]))
    assert (repr(found.at), found.groups["new"], found.last.maxlen) == (repr(twice), [], 1)
    assert list(found.numbers) == [1, 2]


def test_attributes_that_are_no_fields():
    @dataclass
    class Node:
        text: str
        children: list["Node"]
        scale: InitVar[int] = 1

        def __post_init__(self, scale):
            self.text += "!"
            self.size = scale * len(self.text)
            self.by_text = {child.text: child for child in self.children}
            for child in self.children:
                child.parent = self

        @cached_property
        def lock(self):
            return threading.Lock()

    tree = Node("a", [Node("b", [])], 10)
    assert tree.lock
    found = back(tree)
    assert (found, found.size) == (tree, 20)
    assert found.by_text["b!"] is found.children[0]
    assert found.children[0].parent is found


def test_an_attribute_that_cannot_be_stored_is_made_by_the_class():
    @dataclass
    class Rule:
        pattern: str

        def __post_init__(self):
            self.pattern += "$"
            self.compiled = re.compile("a")
            self.text = lambda: self.pattern

    found = back(Rule("a"))
    assert (found.pattern, found.text(), found.compiled) == ("a$", "a$", re.compile("a"))


def test_a_field_that_only_its_serializer_can_store():
    def share(convert):
        return Annotated[Any, pydantic.AfterValidator(convert), pydantic.PlainSerializer(str)]

    value = model("Share", part=(share(Fraction), ...), amount=(Cents, ...))(part="1/3", amount=5)
    assert back(value) == value
    with pytest.raises(PayloadInvalid, match=r"value\.part: it can be restored only by validating it again"):
        back(model("Halved", part=(share(lambda text: Fraction(text) / 2), ...))(part="1"))


def test_a_class_that_cannot_be_made_without_its_constructor():
    class Registered(msgspec.Struct):
        def __init_subclass__(cls):
            registry.append(cls)

    registry = []

    class Mail(Registered):
        subject: str

        def __post_init__(self):
            self.subject = f"Re: {self.subject}"

    @dataclass
    class DeclinedError(Exception):
        code: int

    assert back(DeclinedError(7)) == DeclinedError(7)
    with pytest.raises(PayloadInvalid, match=r"value\.subject: its class would convert it a second time"):
        back(Mail("tea"))
    assert registry == [Mail]


# Excluded fields that cannot be stored


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr = pydantic.Field(exclude=True)


class Answer(pydantic.BaseModel):
    amount: Annotated[int, pydantic.Field(lt=10), pydantic.AfterValidator(lambda euros: euros * 100)]
    kept: str = pydantic.Field("", exclude=True)
    raw: Login | Any = pydantic.Field(None, exclude=True)


@pydantic.dataclasses.dataclass
class Reply:
    amount: Cents
    day: date | None = None
    kept: str = pydantic.Field("", exclude=True)
    raw: Any = pydantic.Field(None, exclude=True)


SECRET = pydantic.SecretStr("hunter2")


@pytest.mark.parametrize("cls", [Answer, Reply])
@pytest.mark.parametrize("raw", [threading.Lock(), SECRET, {"keys": [SECRET]}, Approve(SECRET), numpy.zeros(2)])
def test_an_excluded_field_that_cannot_be_stored_is_left_out(cls, raw):
    outer = model("Outer", inner=(list[cls], ...))
    value, wanted = cls(amount=5, kept="x", raw=raw), cls(amount=5, kept="x")
    assert b"hunter2" not in pack([value, outer(inner=[value])])
    assert anatomy(back(value)) == anatomy(wanted)
    assert anatomy(back(outer(inner=[value]))) == anatomy(outer(inner=[wanted]))


@pytest.mark.parametrize(
    "raw", [float("inf"), 10**5000, {(1, 2): 3}, Approve, iter([])], ids=lambda one: type(one).__name__
)
def test_no_excluded_value_fails_its_instance(raw):
    assert back(Answer(amount=5, raw=raw)).amount == 500


def test_a_field_that_is_left_out_needs_a_default():
    with pytest.raises(PayloadInvalid, match=r"value\.password: a SecretStr cannot be stored, and .* has no default"):
        back(Login(password=SECRET))
    assert back(Answer(amount=5, raw=Login(password=SECRET))) == Answer(amount=5)


@pytest.mark.parametrize("edit", [bytes, distrust, without_hidden])
def test_a_secret_is_left_out_for_every_caller(edit):
    account = model("Account", key=(pydantic.SecretStr, pydantic.Field(None, exclude=True)))
    assert anatomy(back(account(key=SECRET), edit=edit)) == anatomy(account())


def test_the_class_may_compute_a_field_that_is_left_out():
    class Rule(pydantic.BaseModel):
        pattern: str
        compiled: Any = pydantic.Field(None, exclude=True)

        def model_post_init(self, _):
            self.compiled = re.compile(self.pattern)

    assert back(Rule(pattern="a")) == Rule(pattern="a")


def test_an_excluded_field_may_refer_to_the_parent():
    class Node(pydantic.BaseModel):
        children: list["Node"] = []
        parent: "Node | None" = pydantic.Field(None, exclude=True)

    tree = Node(children=[Node(), Node()])
    for child in tree.children:
        child.parent = tree
    found, leaf = back(tree), back(tree.children[1])
    assert [child.parent is found for child in found.children] == [True, True]
    assert leaf.parent.children[1] is leaf


# Fields that skipped validation


@pytest.mark.parametrize("exclude", [False, True])
@pytest.mark.parametrize(
    ("annotation", "given"),
    [
        (date, "2031-02-02"),
        (date | None, "2031-02-02"),
        (pydantic.AwareDatetime, "2031-02-02T10:00:00Z"),
        (pydantic.HttpUrl, "https://example.org/"),
        (HTTPStatus, 200),
        (Cents, "5"),
        (set[int], [1]),
        (dict[str, list[date]], {"a": ["2031-02-02"]}),
        (Annotated[list[str], pydantic.BeforeValidator(str.split)], "a b"),
        (Charge, {"amount": 5}),
        (list[Charge], [Charge(amount=5), {"amount": 5}]),
    ],
)
def test_a_field_that_lacks_its_type_is_validated_and_no_other(annotation, given, exclude):
    cls = model("Event", amount=(Cents, ...), note=(str, ""), part=(annotation, pydantic.Field(None, exclude=exclude)))
    assigned = cls(amount=5)
    assigned.part = given
    copied = cls(amount=5).model_copy(update={"part": given})
    for value in (assigned, copied, cls.model_construct(amount=500, part=given)):
        assert anatomy(back(back([value], list[cls])[0])) == anatomy(cls(amount=5, part=given))


def test_other_pydantic_classes_get_their_types_too():
    reply = Reply(amount=5)
    reply.day = "2031-02-02"
    assert back(reply) == Reply(amount=5, day=date(2031, 2, 2))
    days = pydantic.RootModel[dict[str, date]]
    assert back(days.model_construct({"a": "2031-02-02"})).root == {"a": date(2031, 2, 2)}


def test_a_field_stays_if_validation_does_not_give_it_its_type():
    assert back(Charge.model_construct(amount="many")).amount == "many"
    as_text = model("Label", cents=(Annotated[int, pydantic.AfterValidator(lambda euros: f"{euros}00")], ...))
    assert back(as_text(cents=5)).cents == "500"


def test_no_validator_is_called_for_an_instance_whose_fields_have_their_types():
    calls = []
    counted = Annotated[pydantic.PastDate, pydantic.AfterValidator(lambda day: calls.append(day) or day)]
    back(model("Person", born=(counted, ...), name=(str, None), height=(float, 0))(born="2001-01-01"))
    assert len(calls) == 1


def test_a_replay_gets_what_release_0_3_0_gave_the_first_run():
    """That release wrote the bytes. Never record them again."""
    packed = bytes.fromhex(
        "c90000003b0200929194a643686172676591cebaf96cf0ceef560abd9293a6616d6f756e74a0ceaca9584493a46e6f7465a0ce059f87"
        "ad9704000192c0c002808082a6616d6f756e74a135a46e6f7465c0"
    )
    assert unpack_typed(packed, Charge, what="the value").amount == "5"
    assert type_notes_of(pack(Charge(amount=5))) == type_notes_of(packed), "signals are compared by their notes"


# Deploys


def test_a_renamed_class_is_recognised():
    renamed = model("Payment", amount=(Cents, ...), note=(str | None, None))
    assert back(Charge(amount=5), renamed) == renamed(amount=5)


def test_only_new_and_changed_fields_are_validated():
    before = model("Order", amount=(Cents, ...), due=(str, ...), who=(str, ...), gone=(int, 0), tip=(Cents, 0))
    after = model(
        "Order",
        amount=(Cents, pydantic.Field(alias="sum")),
        due=(date, ...),
        customer=(str, pydantic.Field(validation_alias=pydantic.AliasChoices("customer", "who"))),
        tip=(Cents | None, None),
        added=(int, 7),
    )
    found = back(before(amount=5, due="2026-01-02", who="Ada", tip=1), after)
    assert found == after(sum=5, due="2026-01-02", who="Ada", tip=1)
    assert found.model_fields_set == {"amount", "due", "customer", "tip"}
    with pytest.raises(PayloadInvalid, match=r"value\.added: this field is required"):
        back(Charge(amount=5), model("Charge", amount=(Cents, ...), added=(int, ...)))


def test_a_stored_excluded_field_that_no_longer_fits_is_refused_and_not_dropped():
    def order(charge):
        return model("Order", charge=(charge, pydantic.Field(None, exclude=True)))

    with pytest.raises(PayloadInvalid, match=r"value\.charge\.added: this field is required"):
        back(order(Charge)(charge=Charge(amount=5)), order(model("Charge", added=(int, ...))))


def test_a_changed_post_init_adds_its_fields_and_attributes():
    def post_init(mail):
        mail.subject = f"Re: {mail.subject}"
        mail.is_reply = mail.is_known = True

    before = dataclasses.make_dataclass("Mail", [("subject", str)])
    fields = [("subject", str), ("is_reply", bool, field(init=False))]
    after = dataclasses.make_dataclass("Mail", fields, namespace={"__post_init__": post_init})
    assert vars(back(before("tea"), after)) == {"subject": "tea", "is_reply": True, "is_known": True}


# Callers without all rights


def test_an_untrusted_instance_must_pass_its_checks():
    profile = Profile(name="Ada", hash="x")
    profile._visits = 3
    found = back([profile], list[Profile], edit=distrust)[0]
    assert (found.model_fields_set, found.hash, found._visits) == ({"name", "hash"}, "x", 0)
    assert back(Reject(1), Approve | Reject, edit=distrust) == Reject(1)
    for value, message in [
        (Profile.model_construct(name="too long"), r"value\.name: String should have at most 5"),
        (Profile.model_construct(hash=7), r"value\.hash: Input should be a valid string"),
        (Bill([Charge(amount=5)]), r"value\.charges\[0\]\.amount: validation would change it"),
    ]:
        with pytest.raises(PayloadInvalid, match=message):
            back(value, edit=distrust)


def test_malformed_notes_are_refused():
    notes = type_notes_of(pack(Bill([Charge(amount=5)])))
    for end in range(1, len(notes)):
        with pytest.raises(PayloadInvalid, match="cannot be restored"):
            back(Bill([]), edit=lambda _, end=end: notes[:end])


def test_notes_for_a_reader_without_all_rights_hide_what_the_plain_form_hides():
    profile = Profile(name="Ada", hash="hunter2")
    profile._visits = 3
    assert b"hunter2" not in without_hidden(type_notes_of(pack(profile)))
    found = back([profile, Charge(amount=5)], list[Profile | Charge], edit=without_hidden)
    assert (found[0].hash, found[0]._visits, found[1]) == ("", 0, Charge(amount=5))
    assert found[0].model_dump(exclude_unset=True) == {"name": "Ada"}


# Single kinds of input


def test_numpy_scalars_are_stored_as_numbers():
    scores = numpy.array([0.25, 0.75], dtype="float32")
    found = unpack_value(pack({scores.argmax(): [scores.max(), scores.max() > 0.5]}))
    assert repr(found) == "{1: [0.75, True]}"
    assert type(back(Approve(scores.argmax())).order) is int
    with pytest.raises(PayloadInvalid, match=r"value\[0\]: numpy\.ndarray is not JSON-like: call its `tolist\(\)`"):
        pack([scores])
    with pytest.raises(PayloadInvalid, match=r"numpy\.timedelta64 is not JSON-like"):
        pack(numpy.timedelta64(1, "ns"))


def test_a_pydantic_dataclass_is_read_under_its_aliases_and_its_names():
    @pydantic.dataclasses.dataclass
    class User:
        user_id: int = pydantic.Field(alias="userId")

    assert [back(one, User) for one in (User(userId=7), {"userId": 7}, {"user_id": 7})] == [User(userId=7)] * 3
    with pytest.raises(PayloadInvalid, match=r"value\.userId: this field is required"):
        back({}, User)
