"""Seeded dataclasses, pydantic models and msgspec structs, each with an instance that is hard to store."""

import dataclasses
import enum
import random
from collections import OrderedDict, deque
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, Union
from uuid import UUID

import msgspec
import pydantic


class Colour(enum.Enum):
    RED = "red"
    PAIR = (1, 2)


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2


class Spot(NamedTuple):
    x: int
    day: date


class Kind(NamedTuple):
    annotation: Any
    make: Callable[[], Any]


class Generator:
    """Each class may convert its field `count` whenever it is constructed, so that a second validation shows."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.seed = seed
        self.classes = 0

    def case(self):
        """An annotation with a model in it, and a value of that type."""
        model = self.model(depth=2)
        kind = self.rng.choice([model, model, self.list_of(model), self.dict_of(model), self.twins()])
        return kind.annotation, kind.make()

    def key(self):
        rng = self.rng
        return rng.choice(
            [
                Kind(str, lambda: rng.choice(["", "a", "é", "2026-01-02"])),
                Kind(int, lambda: rng.choice([0, -7, 2**70])),
                Kind(UUID, lambda: UUID(int=rng.getrandbits(128))),
                Kind(date, lambda: date(2026, 1, rng.randint(1, 28))),
                Kind(Level, lambda: rng.choice(list(Level))),
            ]
        )

    def scalar(self):
        rng = self.rng
        when = datetime(2026, 3, 1, 9, 30, tzinfo=rng.choice([UTC, None]))
        return rng.choice(
            [
                self.key(),
                self.key(),
                Kind(float, rng.random),
                Kind(bool, lambda: rng.random() < 0.5),
                Kind(bytes, lambda: rng.choice([b"", b"text"])),
                Kind(datetime, lambda: when),
                Kind(timedelta, lambda: timedelta(seconds=rng.randint(-9, 10**6))),
                Kind(Decimal, lambda: Decimal("1.10")),
                Kind(Path, lambda: Path("a/b")),
                Kind(Colour, lambda: rng.choice(list(Colour))),
                Kind(Spot, lambda: Spot(1, date(2026, 1, 2))),
                Kind(Literal["a", 1], lambda: rng.choice(["a", 1])),
                Kind(str | date | UUID, lambda: rng.choice(["2026-01-02", date(2026, 1, 2), UUID(int=1)])),
                Kind(Any, lambda: rng.choice([None, (1, [2]), {"at": when}, {3}, Decimal(1)])),
            ]
        )

    def some(self, kind):
        return [kind.make() for _ in range(self.rng.randint(0, 3))]

    def list_of(self, item):
        return Kind(list[item.annotation], lambda: self.some(item))

    def dict_of(self, item):
        key = self.key()
        return Kind(dict[key.annotation, item.annotation], lambda: {key.make(): one for one in self.some(item)})

    def union_of(self, *members):
        return Kind(Union[tuple(one.annotation for one in members)], lambda: self.rng.choice(members).make())  # noqa: UP007

    def twins(self):
        """A union of two classes with the same fields."""
        family = self.family()
        fields = {"id": self.scalar()}
        return self.union_of(family(self.name(), fields), family(self.name(), fields))

    def kind(self, depth):
        choice = self.rng.randrange(12) if depth else 0
        if choice < 3:
            return self.scalar()
        if choice < 5:
            return self.model(depth - 1)
        if choice == 5:
            return self.twins()
        if choice == 6:
            member = self.key()
            return Kind(frozenset[member.annotation], lambda: frozenset(self.some(member)))
        item = self.kind(depth - 1)
        return self.rng.choice(
            [
                self.list_of(item),
                self.dict_of(item),
                self.union_of(item, Kind(None, lambda: None)),
                Kind(tuple[item.annotation, ...], lambda: tuple(self.some(item))),
                Kind(tuple[int, item.annotation], lambda: (1, item.make())),
                Kind(deque[item.annotation], lambda: deque(self.some(item))),
                Kind(OrderedDict[str, item.annotation], lambda: OrderedDict(z=item.make(), a=item.make())),
            ]
        )

    def name(self):
        self.classes += 1
        return f"Model{self.seed}x{self.classes}"

    def family(self):
        return self.rng.choice([self.dataclass, self.pydantic_model, self.pydantic_model, self.struct])

    def model(self, depth):
        fields = {f"field_{index}": self.kind(depth) for index in range(self.rng.randint(1, 3))}
        return self.family()(self.name(), fields)

    def flip(self):
        return self.rng.random() < 0.5

    def dataclass(self, name, fields):
        def post_init(instance):
            object.__setattr__(instance, "count", instance.count * 100)

        declared = [(key, kind.annotation) for key, kind in fields.items()]
        is_pydantic = self.rng.random() < 0.3
        count = pydantic.Field(alias="theCount") if is_pydantic else 0
        namespace = {"__annotations__": dict([*declared, ("count", int)]), "count": count}
        if self.flip():
            namespace["__post_init__"] = post_init
        options = {"frozen": self.flip(), "slots": self.flip(), "kw_only": True}
        if is_pydantic:
            cls = pydantic.dataclasses.dataclass(type(name, (), namespace), config=ANY_TYPE, **options)
        else:
            cls = dataclasses.dataclass(type(name, (), namespace), **options)
        given = {"theCount" if is_pydantic else "count": 5}
        return Kind(as_instance(cls), lambda: cls(**{key: kind.make() for key, kind in fields.items()}, **given))

    def struct(self, name, fields):
        def post_init(instance):
            msgspec.structs.force_setattr(instance, "count", instance.count * 100)

        declared = [(key, kind.annotation) for key, kind in fields.items()]
        is_array = self.rng.random() < 0.2
        note = ("note", str, "") if is_array else ("note", str | msgspec.UnsetType, msgspec.UNSET)
        cls = msgspec.defstruct(
            name,
            [*declared, ("count", int, 5), note],
            namespace={"__post_init__": post_init} if self.flip() else {},
            rename=self.rng.choice([None, "camel"]),
            tag=self.flip() or None,
            omit_defaults=self.flip(),
            frozen=self.flip(),
            array_like=is_array,
        )
        return Kind(as_instance(cls), lambda: cls(**{key: kind.make() for key, kind in fields.items()}))

    def pydantic_model(self, name, fields):
        rng = self.rng
        options = [{}, {}, {"exclude": True}, {"alias": "a"}, {"serialization_alias": "s"}]
        namespace = {"__annotations__": {key: kind.annotation for key, kind in fields.items()}}
        for key in fields:
            chosen = {option: value is True or f"{value}_{key}" for option, value in rng.choice(options).items()}
            namespace[key] = pydantic.Field(default=None, **chosen)
        count = rng.choice([int, HUNDREDFOLD, AS_TEXT])
        namespace["__annotations__"] |= {"count": count, "site": pydantic.HttpUrl | None}
        namespace |= {"count": 0, "site": None, "_seen": pydantic.PrivateAttr(default=())}
        has_extras = self.flip()
        config = {"extra": "allow" if has_extras else "forbid", "frozen": self.flip(), "populate_by_name": True}
        cls = type(
            name, (pydantic.BaseModel,), {**namespace, "__module__": __name__, "model_config": config | ANY_TYPE}
        )

        def make():
            given = {key: kind.make() for key, kind in fields.items() if rng.random() < 0.8}
            given |= {"more": rng.choice([None, (1, 2), date(2026, 1, 2)])} if has_extras and self.flip() else {}
            if rng.random() < 0.2:  # as an SDK does
                return cls.model_construct(**given, count="many")
            made = cls(**given, count=5, **({"site": "https://example.org/a"} if self.flip() else {}))
            made._seen = (date(2026, 1, 2),) * rng.randint(0, 1)
            return made

        return Kind(cls, make)


ANY_TYPE = {"arbitrary_types_allowed": True}
HUNDREDFOLD = Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]
AS_TEXT = Annotated[int, pydantic.PlainSerializer(lambda count: f"{count} items")]


def as_instance(cls):
    """Pydantic has no schema for a struct, nor for a dataclass that holds one. It then only checks the class."""
    return Annotated[cls, pydantic.InstanceOf()] if not hasattr(cls, "__pydantic_validator__") else cls


def anatomy(value):
    """Everything that tells two values apart, also where `==` does not: types, order, unset and private fields."""
    cls = type(value)
    if isinstance(value, pydantic.BaseModel):
        dumps = [value.model_dump(exclude_unset=flag, warnings=False) for flag in (False, True)]
        parts = [vars(value), value.model_extra, value.__pydantic_private__, value.model_fields_set]
        return cls, anatomy(parts), dumps
    if dataclasses.is_dataclass(cls):
        return cls, [anatomy(getattr(value, field.name)) for field in dataclasses.fields(cls)]
    if isinstance(value, msgspec.Struct):
        return cls, anatomy(msgspec.structs.astuple(value))
    if isinstance(value, dict):
        return cls, [anatomy(pair) for pair in value.items()]
    if isinstance(value, list | tuple | deque):
        return cls, [anatomy(item) for item in value]
    if isinstance(value, set | frozenset):
        return cls, sorted(repr(member) for member in value)
    return cls, value
