"""An agent for real replicas. Its tools catch every error, and its model tries until a charge succeeds."""

from functools import cache

from tests.integrations.alike import frameworks
from tests.integrations.alike.handlers import Till, catch_all_in_a_tool
from tests.integrations.model_server import report, report_async

import actonce
from actonce.integrations.effects import effect

agent = actonce.Agent("shop")


@effect
async def charge(euros: int) -> str:
    await report_async("charge")
    return "charged"


@cache
def assistant(framework):
    till = Till()
    till.charge = charge
    return catch_all_in_a_tool(till, getattr(frameworks, framework))


@agent.task("reply", conversation=lambda framework: framework, retries=0)
async def reply(ctx, framework):
    return await assistant(framework)("Buy it.")


@effect
def charge_without_an_answer():
    report("charge")
    raise actonce.SinkUnknown("the line went dead")


@agent.task("in-a-worker", executor="process", retries=0)
def in_a_worker(ctx, _):
    try:
        return charge_without_an_answer()
    except Exception:
        return charge_without_an_answer()
