"""Adapts a user's agent to the simulation: the same handlers, with sinks that only record effects."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from actonce.core.errors import ConfigError, PayloadInvalid, PayloadTooLarge
from actonce.core.sink import SinkProperties
from actonce.core.values.payloads import pack_payload
from actonce.model.agent import Agent
from actonce.model.failures import is_hook
from actonce.model.loading import load_agent
from actonce.model.reclaim import RECLAIM
from actonce.sim.examples import make_example
from actonce.sim.feed import Feed, FeedSink
from actonce.sim.locks import SIMULATED_URL
from actonce.sim.run import Work
from actonce.sim.world import EPOCH_S, SimWorld
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_conversation
from actonce_crdt import Json

importing = ContextVar("actonce_importing", default=False)
"""Whether an agent's file is being imported. It may then do what handlers may not, such as run `git`."""


@dataclass(frozen=True, slots=True)
class Adopted:
    """Builds the agent of one simulated process from the user's agent."""

    agent: Agent
    target: str = ""
    """Where it was loaded from. Each process imports the file again, so module-level locks and caches are not shared.
    """

    def __call__(self, world: SimWorld, feed: Feed) -> Agent:
        """Return an agent with the user's tasks, simulated sinks with the properties of theirs, and no sources."""
        own = self._of(world.process.pid)
        tasks = self.agent.tasks | own.tasks  # further modules run once, and what they declare is in the first only
        agent = Agent(
            self.agent.name,
            {kind: spec for kind, spec in tasks.items() if spec.poll is None},
            schedules=dict(self.agent.schedules),
            quotas=dict(self.agent.quotas),
            merges=dict(self.agent.merges),
            locks=SIMULATED_URL if self.agent.is_fenced else self.agent.locks,
            hooks=own.hooks if len(own.hooks) == len(self.agent.hooks) else self.agent.hooks,
            guard=self.agent.guard,
        )
        for name, sink in self.agent.sinks.items():
            stand_in = FeedSink(feed, world)
            stand_in.declare(SinkProperties.of(sink))
            stand_in.publish_timeout_s = max(stand_in.publish_timeout_s, FeedSink.publish_timeout_s)  # the feed's delay
            stand_in.is_lookup_built_in = True  # the feed answers it, and the simulated operator relies on that
            agent.sinks[name] = stand_in
        return agent

    def _of(self, process: int) -> Agent:
        """The agent for one process. If the file can be imported only once, as when it extends another module's agent,
        all processes share the first.
        """
        token = importing.set(True)
        try:
            return load_agent(self.target, f"@{process}") if self.target else self.agent
        except ConfigError:
            return self.agent
        finally:
            importing.reset(token)


def work_of(agent: Agent, payloads: dict[str, Json]) -> tuple[Work, ...]:
    """What to submit: each kind that has a payload given by hand, an example, or a typed payload.

    Raises:
        ConfigError: an unknown kind, or a payload that a submission would refuse.
    """
    unknown = sorted(set(payloads) - set(agent.tasks))
    if unknown:
        raise ConfigError(f"agent {agent.name!r} has no handler for {unknown[0]!r}; it has: {', '.join(agent.tasks)}")
    found = _examples(agent) | payloads
    for kind, payload in found.items():
        try:
            packed = pack_payload("the payload", payload, fits=agent.payload_type(kind))
            with_conversation(Terms(), agent, kind, packed)
        except (PayloadInvalid, PayloadTooLarge) as error:
            raise ConfigError(f"{kind!r} cannot be simulated: {error}") from None
    return tuple(Work(kind, _ConstantPayload(payload)) for kind, payload in sorted(found.items()))


def _examples(agent: Agent) -> dict[str, Any]:
    """By kind, the declared example or one made up from the payload's type."""
    scheduled = {schedule.kind for schedule in agent.schedules.values()}
    found = {
        kind: spec.example if spec.example is not None else make_example(agent.payload_type(kind))
        for kind, spec in agent.tasks.items()
        if kind not in scheduled
    }
    return {kind: example for kind, example in found.items() if example is not None}


def due(agent: Agent, seconds: float) -> set[str]:
    """The kinds of the schedules that have an occurrence within the first `seconds` of a simulation."""
    schedules = agent.schedules.values()
    return {one.kind for one in schedules if next(one.rhythm.occurrences(int(EPOCH_S))) < EPOCH_S + seconds}


def left_out(agent: Agent, payloads: dict[str, Json], seconds: float) -> list[str]:
    """Kinds of which such a simulation begins no task: they run only if another handler spawns them."""
    run = {RECLAIM, *payloads, *_examples(agent), *due(agent, seconds), *filter(is_hook, agent.tasks)}
    return sorted(kind for kind, spec in agent.tasks.items() if kind not in run and not (spec.poll or spec.merge))


class _ConstantPayload:
    """The same payload for every task."""

    def __init__(self, payload: Any) -> None:
        self._payload = payload

    def __call__(self, number: int) -> Any:
        return self._payload
