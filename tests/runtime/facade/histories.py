"""A history of tasks, resident or archived, and the requests that list it."""

import json
from dataclasses import replace
from typing import Any

import httpx
from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import EAGER_ARCHIVE
from actonce.engine.context import Context
from actonce.engine.engine import Engine
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.model.agent import Agent
from actonce.server.http.api import HttpApi
from actonce.sinks.sink import CallableSink
from actonce_crdt import Claim, Done, Doubt, Intent, Receipt, Task, pack_value
from actonce_transports import HttpRequest, HttpResponse

SETTINGS = replace(EAGER_ARCHIVE, archive_after_s=5.0)  # long enough to read the answers while tasks are resident
NULL = pack_value(None)


def make_agent() -> Agent:
    agent = new_agent("kevin")

    async def posted(body: Any, key: str) -> Any:
        return {"posted": key}

    agent.sink("room", CallableSink(posted))

    @agent.task("post")
    async def post(ctx: Context, payload: Any) -> Any:
        for number in range(3):
            await ctx.post("room", number)
        return payload

    @agent.task("fails", retries=0)
    async def fails(ctx: Context, payload: Any) -> None:
        raise ValueError("no")

    return agent


def write_disputed(engine: Engine, key: str, ending: str) -> None:
    """The entries that a takeover leaves behind. The effect was "doubled", "found" at the sink, or "skipped"."""
    ledger = engine.ledger
    task = f"old/{key}"
    effect = f"{task}/#1"
    ledger.write(Task(task, ledger.stamp(), "x", "old", NULL))
    for epoch, name in enumerate("xy", 1):
        ledger.write(Claim(task, ledger.stamp(), name, epoch, 1))
        if epoch == 1 or ending == "doubled":
            ledger.write(
                Intent(key=effect, stamp=ledger.stamp(), author=name, epoch=epoch, task=task, sink="room", body=NULL)
            )
        else:
            ledger.write(Doubt(effect, ledger.stamp(), name, epoch, ending))
        if ending == "doubled" or (epoch, ending) == (2, "found"):
            ledger.write(Receipt(key=effect, stamp=ledger.stamp(), author=name, epoch=epoch, receipt=NULL))
    ledger.write(Done(task, ledger.stamp(), "y", 2, True, NULL))


async def history(names: str = "a") -> Lab:
    """Replica a with 12 finished tasks of all sorts, still resident, and one that is held."""
    lab = Lab(make_agent(), names, SETTINGS)
    engine = lab.start("a", new=True)
    await lab.sure(lambda: Queries(engine).is_ready() and engine.ledger.is_founded)
    for number in range(4):
        await lab.outcome("post", number, key=f"k{number}")
        await lab.outcome("fails", key=f"k{number}")
    for ending in ("doubled", "found", "skipped"):
        write_disputed(engine, ending, ending)
    for key in ("held", "cancelled"):
        lab.submit("a", "post", None, key, after=("post/k0", "post/never"))
    await lab.lapse(0.2)
    Commands(engine).cancel("post/cancelled", lambda state: None)
    await lab.lapse(0.2)
    assert engine.ledger.archive.is_empty
    return lab


async def archived(lab: Lab, name: str = "a") -> None:
    ledger = lab.engine(name).ledger
    await lab.sure(lambda: list(ledger.state.tasks) == ["post/held"] and not ledger.archive.has_uncommitted)


async def ask(engine: Engine, target: str, method: str = "GET", body: bytes = b"") -> HttpResponse:
    url = httpx.URL(target)
    headers = {"host": "127.0.0.1:7420", "content-type": "application/json"}
    return await HttpApi(engine)(HttpRequest(method, url.path, dict(url.params), headers, body, True))


async def get(engine: Engine, target: str) -> Any:
    response = await ask(engine, target)
    assert response.status == 200, response.body
    return json.loads(response.body)


def next_page(response: HttpResponse) -> str | None:
    return httpx.Response(200, headers=response.headers).links.get("next", {}).get("url")


async def pages(engine: Engine, target: str | None) -> list[list[Any]]:
    found = []
    while target is not None:
        response = await ask(engine, target)
        found.append(json.loads(response.body))
        target = next_page(response)
    return found
