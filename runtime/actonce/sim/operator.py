"""A simulated operator, who resolves in-doubt effects from what the feed and the functions really did."""

from __future__ import annotations

import asyncio  # noqa: TID251 - runs on the simulator's loop, in virtual time
import random  # noqa: TID251 - draws only from seeded generators
from contextlib import suppress
from functools import partial

from actonce.core.errors import WrongState
from actonce.core.sink import SINK_PREFIX
from actonce.engine.engine import Engine
from actonce.features.effects.doubts import Open
from actonce.model.agent import Agent
from actonce.sim.checkers import may_repeat
from actonce.sim.cluster import Cluster
from actonce.sim.function_calls import CallState, FunctionCalls
from actonce_crdt import is_skipped

ARRIVED_AFTER_S = 1.0
"""After this long, every request that was sent has arrived."""
PATIENCE_S = 60.0
"""How long past its timeout a function's outcome may stay unknown. In a dead process, a call of `ctx` never returns."""


def _is_for_operator(doubt: Open, agent: Agent) -> bool:
    """Return whether to answer. For a pause that the sink should settle, an answer would hide a failing lookup."""
    if doubt.waits != "person" or doubt.effect.intent is None:
        return False
    sink = agent.sinks.get(doubt.effect.intent.sink)
    sink_settles = sink is not None and (sink.can_lookup or sink.dedupe_window_s)
    return not sink_settles


class Operator:
    """Resolves in-doubt effects truthfully, slowly, and at any replica."""

    def __init__(self, cluster: Cluster, functions: FunctionCalls) -> None:
        self._functions = functions
        self._cluster = cluster
        self._rng = random.Random(f"{cluster.seed}/person")
        self._since: dict[tuple[str, int], float] = {}

    async def run(self) -> None:
        """Poll for in-doubt effects until cancelled."""
        while True:
            await asyncio.sleep(self._rng.uniform(0.3, 1.0))
            for engine in self._cluster.live():
                world = self._cluster.nodes[engine.me.name].world
                assert world is not None
                asked = [doubt for doubt in engine.doubts.open() if _is_for_operator(doubt, engine.agent)]
                for doubt in asked:
                    count = doubt.effect.doubt.round if doubt.effect.doubt is not None else 0
                    since = self._since.setdefault((doubt.key, count), self._cluster.loop.time())
                    if self._cluster.loop.time() - since >= ARRIVED_AFTER_S:
                        world.guard(partial(self._answer, engine, doubt.key))

    def _answer(self, engine: Engine, key: str) -> None:
        """Answer in the replica's process. The truth is read only now, since that process may have been paused."""
        effect = engine.ledger.state.effects.get(key)
        if effect is None or effect.intent is None or is_skipped(effect):
            return
        is_function = effect.intent.sink.startswith(SINK_PREFIX)
        answer, result = self._check_function(key) if is_function else (self._check_post(key), None)
        if answer is None:
            return
        self._cluster.history.sometimes[f"a person said {answer}"] += 1
        done = engine.ledger.task(effect.intent.task).done
        if answer == "resend" and done is not None and done.ok:
            return  # the checkers expect every post to come from its own task
        with suppress(WrongState):  # it was paused, and knows better by now
            engine.doubts.resolve(key, answer, lambda word: None, result)

    def _check_post(self, key: str) -> str | None:
        """Return the answer for a post, or None while it is better to wait."""
        if may_repeat(self._cluster, key):
            return None  # an answer would hide a resend that fails to come
        if any(post.key == key for post in self._cluster.feed.posts):
            return "posted"
        since = self._cluster.loop.time() - ARRIVED_AFTER_S
        is_under_way = any(event.facts[1] == key and event.at > since for event in self._cluster.history.of("publish"))
        return None if is_under_way else "resend"

    def _check_function(self, key: str) -> tuple[str | None, bytes | None]:
        """Return the answer for a function and its packed result. The answer is None while it is better to wait."""
        first = next(iter(self._functions.by_key.get(key, ())), None)
        if first is not None and first.on_doubt == "repeat" and self._cluster.loop.time() - first.at < PATIENCE_S:
            return None, None  # an answer would hide a resend that fails to come
        answer, result = self._functions.true_answer(key)
        if answer is not None:
            return answer, result
        calls = [call for call in self._functions.by_key[key] if call.state is not CallState.REFUSED]
        if any(call.state is CallState.RUNNING and not call.world.dead for call in calls):
            return None, None
        last = calls[-1]
        declared = last.properties
        may_be_settled = last.state is CallState.RUNNING or declared.can_lookup or declared.dedupe_window_s
        patience_s = PATIENCE_S + declared.publish_timeout_s + (declared.lookup_lag_s or 0.0)
        if may_be_settled and self._cluster.loop.time() - last.at < patience_s:
            return None, None
        return "skip", None
