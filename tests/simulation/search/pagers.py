"""Draws, plays and judges a *pager*: pages under a `rate=` for each person. Only what their handlers saw is judged."""

import asyncio
import random
from collections import defaultdict
from dataclasses import dataclass

from tests.simulation.search.evidence import Difference
from tests.simulation.search.plans import Place

from actonce import Concurrency, Rate

PEOPLE = ("ann", "ann", "bob")
TEAMS = ("red", "blue")
CLOCK_ERROR_S = 0.005
"""The handler begins a turn of the loop after its start was counted."""


@dataclass(frozen=True)
class Page:
    key: str
    person: str
    team: str
    sent_after_s: float
    work: str


@dataclass(frozen=True)
class Pager:
    limit: int
    period_s: float
    """The longer period outlasts a failover."""
    team_is: str | None
    """The option whose key is the page's team."""
    pages: tuple[Page, ...]


def draw_pager(seed):
    rng = random.Random(f"pager/{seed}")
    limit = rng.choice((1, 1, 2))
    pages = tuple(
        Page(
            key=f"page{number}",
            person=rng.choice(PEOPLE),
            team=rng.choice(TEAMS),
            sent_after_s=rng.choice((0.0, 0.0, rng.uniform(0, 2))),
            work=rng.choice(("quick", "quick", "slow", "sleeps", "fails once")),
        )
        for number in range(3 + 2 * limit)
    )
    return Pager(limit, rng.choice((0.5, 2.5)), rng.choice((None, "concurrency", "conversation")), pages)


class PagerTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.pager = mesh.program.pager
        self.pages = {page.key: page for page in self.pager.pages} if self.pager else {}

    def declare(self, agent, world):
        mesh, pager, pages = self.mesh, self.pager, self.pages

        def team_of(key):
            return pages[key].team

        @agent.task(
            "page",
            rate=Rate(pager.limit, pager.period_s, key=lambda key: pages[key].person),
            concurrency=Concurrency(1, key=team_of) if pager.team_is == "concurrency" else None,
            conversation=team_of if pager.team_is == "conversation" else None,
        )
        async def page(ctx, key):
            await world.alive()
            mesh.holder = world.name
            mesh.note(f"{world.name} begins {key} for {pages[key].person}")
            mesh.evidence.starts.setdefault(key, mesh.loop.time())
            if fault := mesh.faults.pass_point(world, Place.STATEMENT):
                mesh.loop.call_soon(mesh.faults.strike, world, fault)
                await asyncio.sleep(0.01)
                await world.alive()
            if pages[key].work == "slow":
                await asyncio.sleep(1.5 * pager.period_s)
            elif pages[key].work == "sleeps":
                await ctx.sleep(0.4)
            elif pages[key].work == "fails once" and ctx.attempt == 1:
                raise ValueError("<busy>")
            return "paged"

    async def run(self):
        await asyncio.gather(*map(self.run_page, self.pages.values()))

    async def run_page(self, page):
        await asyncio.sleep(page.sent_after_s)
        await self.mesh.users.run_task("page", page.key)


def judge_pager(pager, evidence):
    """Every page is done, and no span of the period holds more first starts of one person than the limit."""
    starts = defaultdict(list)
    for page in pager.pages:
        if evidence.results[page.key] == [(True, "paged")]:
            starts[page.person].append((evidence.starts[page.key], page.key))
        else:
            yield Difference("result", f"{page.key} has ended with {evidence.results[page.key]}")
    for person, its_starts in starts.items():
        its_starts.sort()
        for (earlier_s, earlier), (later_s, later) in zip(its_starts, its_starts[pager.limit :], strict=False):
            if later_s - earlier_s < pager.period_s - CLOCK_ERROR_S:
                yield Difference("rate", f"{later} for {person} began {later_s - earlier_s:.3f} s after {earlier}")
