"""An agent that sends one value along every path that a typed value can take, inline and in a worker process."""

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Annotated
from uuid import UUID, uuid4

import msgspec
import pydantic

from actonce import Agent, CallableSink

agent = Agent("shop")
agent.sink("echo", CallableSink(lambda body, key: body))


class Mail(msgspec.Struct):
    subject: str

    def __post_init__(self):
        self.subject = f"Re: {self.subject}"


@dataclass
class Approve:
    order: int


@dataclass
class Reject:
    order: int


class Change(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None
    hash: str = pydantic.Field("", exclude=True)


class Charge(pydantic.BaseModel):
    amount: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


@dataclass
class Parcel:
    charge: Charge
    change: Change
    mail: Mail
    decision: Approve | Reject
    padding: str


def make_parcel(size=0) -> Parcel:
    return Parcel(Charge(amount=5), Change(name="Ada", hash="hunter2"), Mail("tea"), Reject(1), "x" * size)


async def travel(ctx, parcel: Parcel) -> list[str]:
    """The paths on which the parcel changed. The first attempt fails, so that the second reads every record."""
    size = len(parcel.padding)
    suffix = ctx.task.partition("/")[0].removeprefix("travel")
    expected = make_parcel(size)
    ctx.memory["parcel"] = expected
    found = {
        "payload": parcel,
        "step": await ctx.step("make", make_parcel, size),
        "effect": await ctx.effect("send", make_parcel, size),
        "child": (await ctx.gather(await ctx.spawn(f"echo{suffix}", expected)))[0],
        "signal": await ctx.wait_for("parcel", returns=Parcel),
        "memory": ctx.memory.get("parcel", returns=Parcel),
    }
    ctx.emit("asking")
    found["message"] = await ctx.next_message()
    changed = [path for path, one in found.items() if not is_intact(one, size)]
    if ctx.attempt == 1 and not changed:
        raise RuntimeError("once more")
    return changed


async def echo(ctx, parcel: Parcel) -> Parcel:
    ctx.memory.list("parcels").append(parcel)
    return parcel


async def recall(ctx, size) -> bool:
    return is_intact(ctx.memory.list("parcels", returns=Parcel)[-1], size)


async def forgetful(ctx, payload):
    return (await ctx.step("make", lambda: Change(name="Ada"))).name


@dataclass
class Purchase:
    price: Decimal
    id: UUID = field(default_factory=uuid4)


async def triple(ctx, purchase: Purchase):
    """Nothing else has an annotation. The second attempt would stop if the payload had another id."""
    ctx.memory["price"] = await ctx.step("price", lambda id: purchase.price, purchase.id)
    paid = await ctx.effect("pay", lambda id: purchase.price, purchase.id)
    call = await ctx.next_call("price")
    await call.answer(ctx.memory["price"] + paid + call.value)
    if ctx.attempt == 1:
        raise RuntimeError("once more")
    return {"total": 3 * paid}


def is_intact(parcel, size=0):
    return parcel == make_parcel(size) and parcel.change.model_fields_set == {"name", "hash"}


for handler in (travel, echo, recall, forgetful, triple):
    agent.task(handler.__name__, retries=1)(handler)
    agent.task(f"{handler.__name__}-process", retries=1, executor="process")(handler)


@agent.task("update", retries=0)
async def update(ctx, change: Change) -> Change:
    assert await ctx.post("echo", change) == {"name": change.name, "email": None}
    return await ctx.wait_for("change", returns=Change) if change.name == "wait" else change


@agent.task("charge")
async def charge(ctx, charge: Charge) -> Charge:
    return charge
