"""What a turn of the generated app costs, counted in the simulator: the same on every machine and under any load.

python -m benchmarks.starter.counts [--people 10] [--turns 10] [--only guarded-20] [--profile 40]

Each person has a user token and a chat, and sends `--turns` messages to the chat endpoint of one of three replicas.
The bot calls the `openai` package, whose transport is the scripted model. Its orders go to a function, since the
simulator has no files. It has no sockets either, so HTTP is counted from the parsed request on.

Every figure is the sum over the replicas, divided by the number of turns. It includes archiving. The ticks and
heartbeats between two turns are measured first, and are subtracted. An idle second is measured last, once the replicas
skip their reviews. In the last variant the pages also follow their chats and list them.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import os
import random
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch
from urllib.parse import parse_qsl

import click
import httpx
import openai

import actonce
import actonce_crdt
import actonce_transports
import benchmarks
from actonce import Agent, CallableSink
from actonce.core.http_protocol import http_token
from actonce.mesh.wire.messages import decode
from actonce.server.http.api import HttpApi
from actonce.sim.cluster import Cluster, simulate
from actonce_transports import HttpRequest
from benchmarks.starter.calls import Calls, Function
from benchmarks.starter.page import Page, count_reminders, read_json
from benchmarks.starter.workload import ENVIRONMENT, Model, expect, is_purchase, write_project
from benchmarks.tables import table
from benchmarks.turns.counts import count_requests

PEOPLE, TURNS = 10, 10
TURNS_MAX = 50
"""A chat may have that many reminders."""
NAMES = ("a", "b", "c")
SECRET = b"a secret of the mesh"
MODEL_URL = "http://127.0.0.1/v1"
FORMING_S = 5.0
IDLE_S = 4.0
WINDING_DOWN_S = 13.0
"""With `IDLE_S`, long enough for the replicas to return their unused permits and become idle."""
PAUSE_S = 1.0
OURS, APP, CLIENT, BENCHMARK = "Actonce", "the app", "the model's client", "the benchmark"


class Variant(NamedTuple):
    pieces: int
    guarded: bool = True
    watched: bool = False


VARIANTS = {
    "unguarded-20": Variant(20, guarded=False),
    "guarded-20": Variant(20),
    "unguarded-300": Variant(300, guarded=False),
    "guarded-300": Variant(300),
    "watched-20": Variant(20, watched=True),
}


@dataclass
class Cost:
    """Counts of one period, or of one turn."""

    figures: dict[str, float] = field(default_factory=dict)
    own_calls: dict[Function, float] = field(default_factory=dict)
    library_calls: dict[Function, float] = field(default_factory=dict)


class Shop:
    """Stores every order that arrives, so that a repeated one shows."""

    def __init__(self) -> None:
        self.orders: list[tuple[str, Any]] = []

    async def publish(self, body: Any, key: str) -> int:
        self.orders.append((key, body))
        return len(self.orders)

    async def lookup(self, key: str) -> bool:
        return key in dict(self.orders)


@contextmanager
def imported_bot(folder: Path, model: Model, shop: Shop) -> Iterator[Agent]:
    """Import the project's agent, connected to this model and this shop."""

    async def respond(request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            return httpx.Response(200, json={"data": []})
        return httpx.Response(200, headers={"content-type": "text/event-stream"}, content=model.stream(request.content))

    async def warm_up() -> None:
        await client.models.list()  # the first request starts a thread, which a simulation cannot

    http = httpx.AsyncClient(transport=httpx.MockTransport(respond))
    client = openai.AsyncOpenAI(base_url=MODEL_URL, api_key="none", max_retries=0, http_client=http)
    asyncio.run(warm_up())
    sink = CallableSink(shop.publish, lookup=shop.lookup, lookup_lag_s=0, dedupe_window_s=inf)
    try:
        with (
            patch.dict(os.environ, ENVIRONMENT, OPENAI_BASE_URL=MODEL_URL),
            patch.object(sys, "path", [str(folder), *sys.path]),
            patch("app.model._client", lambda: client),
            patch("app.orders.orders_sink", lambda: sink),
        ):
            yield importlib.import_module("app.bot").agent
    finally:
        for name in [name for name in sys.modules if name.partition(".")[0] == "app"]:
            del sys.modules[name]


async def request(api: HttpApi, token: str, method: str, target: str, body: object) -> AsyncGenerator[bytes]:
    path, _, query = target.partition("?")
    headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
    data = b"" if body is None else json.dumps(body).encode()
    response = await api(HttpRequest(method, path, dict(parse_qsl(query)), headers, data, loopback=True))
    expect(f"the status of {method} {path} with {response.body[:200]!r}", response.status, 200)
    if response.stream is None:
        yield response.body
        return
    async with aclosing(response.stream) as parts:
        async for part in parts:
            yield part


class Simulation:
    """Three replicas of the bot at default settings, and the people who chat with it."""

    def __init__(self, agent: Agent, folder: Path, variant: Variant) -> None:
        self._variant = variant
        self._cluster = Cluster(0, NAMES, lambda world, feed: agent, roster=NAMES if variant.guarded else ())
        self._cluster.traces_entries = False  # its checker would read all earlier turns at each start
        self._apis = [HttpApi(self._cluster.start(name, new=name == NAMES[0]), SECRET) for name in NAMES]
        self._requests: Counter[str] = Counter()
        self._frames: list[bytes] = []
        self._cluster.network.inspect = lambda process, frame: self._frames.append(frame)
        for node in self._cluster.nodes.values():
            assert node.world is not None
            count_requests(node.world, self._requests)
        self._owners = {
            Path(actonce.__path__[0]) / "lab": BENCHMARK,
            Path(actonce.__path__[0]) / "sim": BENCHMARK,
            Path(benchmarks.__path__[0]): BENCHMARK,
            **{Path(package.__path__[0]): OURS for package in (actonce, actonce_crdt, actonce_transports)},
            Path(openai.__path__[0]): CLIENT,
            folder / "app": APP,
        }

    async def open_page(self, person: int) -> Page:
        api = self._apis[person % len(self._apis)]
        user = {"kind": "reply", "user": f"user-{person}"}
        minted = await read_json(partial(request, api, http_token(SECRET)), "POST", "/user-tokens", user)
        return Page(partial(request, api, minted["token"]), person, self._variant.pieces)

    async def chat(self, page: Page, turns: int) -> None:
        pauses = random.Random(page.person)
        async with page.watching() if self._variant.watched else nullcontext():
            for _ in range(turns):
                await asyncio.sleep(pauses.uniform(0, PAUSE_S))
                await page.take_turn()
                await asyncio.sleep(PAUSE_S / 2)

    @contextmanager
    def measuring(self) -> Iterator[Cost]:
        """The cost is filled in when the block ends."""
        cost = Cost()
        calls = Calls(self._owners)
        self._requests.clear()
        self._frames.clear()
        entries = sum(engine.ledger.next_clock for engine in self._cluster.live())
        with calls.counting():
            yield cost
        cost.own_calls.update(calls.own())
        cost.library_calls.update(calls.of_libraries())
        cost.figures.update(self._requests)
        cost.figures["entries written"] = sum(engine.ledger.next_clock for engine in self._cluster.live()) - entries
        cost.figures["bytes of messages"] = sum(map(len, self._frames))
        cost.figures.update(Counter(f"messages: {type(decode(frame)).__name__}" for frame in self._frames))

    async def check(self, reminders: int) -> None:
        expect("failures in the engines", self._cluster.failures, [])
        as_operator = partial(request, self._apis[0], http_token(SECRET))
        expect("reminders", await count_reminders(as_operator), reminders)


async def _simulate(agent: Agent, folder: Path, variant: Variant, people: int, turns: int, reminders: int) -> Cost:
    simulation = Simulation(agent, folder, variant)
    await asyncio.sleep(FORMING_S)
    pages = [await simulation.open_page(person) for person in range(people + 1)]
    await pages.pop().take_turn()  # fills the caches of a new process
    await asyncio.sleep(IDLE_S)
    with simulation.measuring() as idle:
        await asyncio.sleep(IDLE_S)
    began = asyncio.get_running_loop().time()
    with simulation.measuring() as busy:
        await asyncio.gather(*(simulation.chat(page, turns) for page in pages))
        await asyncio.sleep(IDLE_S)  # for the archiving
    idle_periods = (asyncio.get_running_loop().time() - began) / IDLE_S
    await asyncio.sleep(WINDING_DOWN_S)
    with simulation.measuring() as long_idle:
        await asyncio.sleep(IDLE_S)
    await simulation.check(reminders)

    def per_turn(in_all: dict[Any, float], when_idle: dict[Any, float]) -> dict[Any, float]:
        return {key: (value - when_idle.get(key, 0) * idle_periods) / (people * turns) for key, value in in_all.items()}

    own = per_turn(busy.own_calls, idle.own_calls)
    libraries = per_turn(busy.library_calls, idle.library_calls)
    figures = {
        "calls in Actonce": _total(own, OURS),
        "calls in libraries for Actonce": _total(libraries, OURS),
        "calls in the app and its libraries": _total(own, APP) + _total(libraries, APP),
        "calls in the model's client and its libraries": _total(own, CLIENT) + _total(libraries, CLIENT),
        **dict(sorted(per_turn(busy.figures, idle.figures).items())),
        "calls in Actonce in an idle second": _total(long_idle.own_calls, OURS) / IDLE_S,
    }
    return Cost(figures, own, libraries)


def _total(calls: dict[Function, float], owner: str) -> float:
    return sum(count for function, count in calls.items() if function.owner == owner)


def count(variant: Variant, *, people: int = PEOPLE, turns: int = TURNS) -> Cost:
    """Run the chats, check what they have done, and return the cost of one turn."""
    model, shop = Model(variant.pieces), Shop()
    taken = [(person, number) for person in range(people) for number in range(turns)] + [(people, 0)]
    buyers = [f"user-{person}" for person, number in taken if is_purchase(person, number)]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        write_project(folder, guarded=variant.guarded)
        with imported_bot(folder, model, shop) as agent:
            cost = simulate(lambda: _simulate(agent, folder, variant, people, turns, len(taken) - len(buyers)))
    model.check(len(taken))
    expect("the users of the orders", sorted(body["user"] for _, body in shop.orders), sorted(buyers))
    return cost


def compared(costs: dict[str, Cost]) -> list[str]:
    """Return a table with a column for each variant. It leaves out what is too rare to show."""
    names = dict.fromkeys(name for cost in costs.values() for name, value in cost.figures.items() if value >= 0.1)
    rows = [(name, *(_shown(cost.figures.get(name, 0)) for cost in costs.values())) for name in names]
    return table(("a turn", *costs), rows)


def profile(cost: Cost, rows: int) -> Iterator[str]:
    """Yield tables of the modules, and of the functions, that cause the most calls in Actonce and the app."""
    for title, name_of in (("module", lambda one: one.module), ("function", lambda one: f"{one.module}: {one.name}")):
        sums: dict[str, list[float]] = {}
        for column, calls in enumerate((cost.own_calls, cost.library_calls)):
            for function, value in calls.items():
                if function.owner in (OURS, APP):
                    sums.setdefault(name_of(function), [0, 0])[column] += value
        largest = sorted(sums.items(), key=lambda item: -sum(item[1]))[:rows]
        yield ""
        yield from table((title, "calls", "in libraries"), [(name, *map(_shown, values)) for name, values in largest])


def _shown(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1}f}"


@click.command()
@click.option("--people", type=click.IntRange(1), default=PEOPLE, show_default=True)
@click.option("--turns", type=click.IntRange(1, TURNS_MAX), default=TURNS, show_default=True, help="Of each person.")
@click.option("--only", type=click.Choice(list(VARIANTS)), multiple=True, help="Run this variant. May be repeated.")
@click.option("--profile", "rows", type=click.IntRange(1), help="Also list so many modules and functions.")
def main(people: int, turns: int, only: tuple[str, ...], rows: int | None) -> None:
    """Count the cost of one turn."""
    costs = {name: count(VARIANTS[name], people=people, turns=turns) for name in only or VARIANTS}
    click.echo("\n".join(compared(costs)))
    if rows:
        for name, cost in costs.items():
            click.echo("\n".join([f"\n{name}", *profile(cost, rows)]))


if __name__ == "__main__":
    main()
