"""A shop with state, for real replicas. The payload names the framework."""

from dataclasses import dataclass, field

from tests.integrations.model_server import report
from tests.integrations.state import state_apps

import actonce
from actonce.integrations.effects import effect

agent = actonce.Agent("shop")


@dataclass
class Line:
    item: str
    photo: bytes


@dataclass
class Basket:
    ctx: actonce.Context
    lines: list = field(default_factory=list)
    paid: int = 0


def add(run, item: str) -> str:
    report(f"add {item}")
    state_apps.state(run).lines.append(Line(item, bytes(200_000)))
    return "added"


@effect
def pay(basket):
    report("pay")
    basket.paid += len(basket.lines)


def order(run) -> str:
    pay(state_apps.state(run))
    report("ordered")
    return "ordered"


async def shop(ctx, framework):
    kit = getattr(state_apps, framework)()
    basket = Basket(ctx)
    await kit.run(
        ctx, kit.agent(["add lamp, add bulb", "order"], [kit.tool(add), kit.tool(order)], name="shop"), basket
    )
    return [sorted(line.item for line in basket.lines), basket.paid]


agent.task("shop")(shop)
agent.task("shop-in-worker", executor="process")(shop)
