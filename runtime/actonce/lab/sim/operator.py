"""A simulated operator, who resolves in-doubt effects by checking the feed once nothing can be in flight."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress

from actonce.core.errors import WrongState
from actonce.features.effects.doubts import Open
from actonce.lab.sim.cluster import Cluster
from actonce.model.agent import Agent
from actonce_crdt import is_skipped

ARRIVED_AFTER_S = 1.0
"""After this long, every request that was sent has arrived."""


def _is_for_operator(doubt: Open, agent: Agent) -> bool:
    """Return whether to answer. For a pause that the sink should settle, an answer would hide a failing lookup."""
    if doubt.waits != "person" or doubt.effect.intent is None:
        return False
    sink = agent.sinks.get(doubt.effect.intent.sink)
    sink_settles = sink is not None and (sink.can_lookup or sink.dedupe_window_s)
    return not sink_settles or any(spec.on_doubt == "ask" for spec in agent.tasks.values())


class Operator:
    """Resolves in-doubt effects truthfully, slowly, and at any replica."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = random.Random(f"{cluster.seed}/person")
        self._since: dict[tuple[str, int], float] = {}

    async def run(self) -> None:
        """Poll for in-doubt effects until cancelled."""
        while True:
            await asyncio.sleep(self._rng.uniform(0.3, 1.0))
            for engine in self._cluster.live():
                asked = [doubt for doubt in engine.doubts.open() if _is_for_operator(doubt, engine.agent)]
                for doubt in asked:
                    count = doubt.effect.doubt.round if doubt.effect.doubt is not None else 0
                    since = self._since.setdefault((doubt.key, count), self._cluster.loop.time())
                    if self._cluster.loop.time() - since >= ARRIVED_AFTER_S:
                        self._answer(engine.me.name, doubt.key)

    def _answer(self, name: str, key: str) -> None:
        answer = "posted" if any(post.key == key for post in self._cluster.feed.posts) else "resend"
        engine = self._cluster.engine(name)
        world = self._cluster.nodes[name].world
        assert world is not None
        self._cluster.history.sometimes[f"a person said {answer}"] += 1

        def say() -> None:
            effect = engine.ledger.state.effects.get(key)
            if effect is None or effect.intent is None or is_skipped(effect):
                return
            done = engine.ledger.task(effect.intent.task).done
            if answer == "resend" and done is not None and done.ok:
                return  # the checkers expect every post to come from its own task
            with suppress(WrongState):  # it was paused, and knows better by now
                engine.doubts.resolve(key, answer, lambda word: None)

        world.guard(say)
