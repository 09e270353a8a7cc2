"""Interrupts a generated handler at every point, reruns it with the same or with edited code, and judges what
it did."""

import asyncio
import itertools
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass

from tests.simulation.replay.programs import Generator, source

from actonce import Agent, CallableSink, TaskFailed, idempotency_key
from actonce.engine.queries import Queries
from actonce.testing import Harness

ROUNDS_MAX = 400


class World:
    """What lies outside the replica, and so survives its crashes."""

    def __init__(self):
        self.effects = []
        self.effect_keys = {}
        self.wrong = []
        self.failed = set()
        self.draws = {}
        self.patches = set()
        self.tick = itertools.count().__next__

    async def work(self, name, seconds):
        await asyncio.sleep(seconds)
        return name

    async def fail(self, name, seconds):
        await asyncio.sleep(seconds)
        raise ValueError(name)

    async def fail_once(self, name):
        if name not in self.failed:
            self.failed.add(name)
            raise ConnectionError(name)
        return name

    async def send(self, name, seconds):
        self.effects.append(name)
        self.effect_keys[idempotency_key()] = True
        await asyncio.sleep(seconds)

    async def was_sent(self, key):
        return self.effect_keys.get(key)

    def expect(self, value, wanted):
        if value != wanted:
            self.wrong.append(f"{wanted} got the result of {value}")
        return value

    def stays(self, name, value):
        if self.draws.setdefault(name, value) != value:
            self.wrong.append(f"{name} was drawn again")

    def patched(self, is_new):
        self.patches.add(is_new)
        return is_new


def make_agent(text, world):
    namespace = {"world": world, "__name__": "generated"}
    exec(compile(text, "<generated>", "exec"), namespace)
    agent = Agent("generated")
    for name in "ab":
        agent.sink(name, CallableSink(print, lookup=print))

        @agent.task(name)
        async def child(ctx, payload):
            return payload["id"]

    agent.task("main", retries=50, conversation=lambda payload: "ada")(namespace["handler"])
    return agent


@dataclass
class Outcome:
    """`actions` counts the posts, children and effects by the statement and the round that made each."""

    actions: Counter
    memory: list
    error: str
    problems: list
    patches: set
    points: list


class Trial:
    """One task, with a person who answers each question once."""

    def __init__(self, bot, world):
        self.bot = bot
        self.world = world
        self.answered = set()
        self.was_retried = False
        self.task = bot.submit("main", key="k")

    def finish(self):
        for _ in range(ROUNDS_MAX):
            if self.task.state != "held" and self.task.state != "running":
                break
            if not self.answer():
                self.bot.skip(0.5)
        else:
            return self.outcome("it never ended")
        try:
            seen = self.task.result()
        except TaskFailed as error:
            return self.outcome(str(error))
        posted = {body["id"]: body["seen"] for body in self.bot.posts() if "seen" in body}
        for name, order in seen:
            if posted.get(name, order) != order:
                self.world.wrong.append(f"{name} posted the order {posted[name]} and returned {order}")
        return self.outcome("")

    def answer(self):
        for body in self.bot.posts():
            is_due = "signal" in body or ("message" in body and (not self.was_retried or self.waits_for_message()))
            if is_due and body["id"] not in self.answered:
                self.answered.add(body["id"])
                if "signal" in body:
                    self.task.signal(body["signal"], body["id"], key=body["id"])
                else:
                    self.bot.submit("main", body["id"], key=f"{self.world.tick()} {body['id']}")
                return True
        return False

    def waits_for_message(self):
        waits = Queries(self.bot._replica.engine).explain(self.task.id)["waiting_for"]
        return any(wait["type"] == "message" for wait in waits)

    def retry(self):
        """A message that came before a late post is a turn of its own, so the person sends it again."""
        for turn in self.bot.tasks("main")[1:]:
            if turn.state != "done" or turn.result() is not None:
                self.answered.discard(turn.id.rpartition(" ")[2])
        self.was_retried = True
        self.task.retry()

    def outcome(self, error):
        self.bot.skip(0)
        children = [one.result() for kind in "ab" for one in self.bot.tasks(kind)]
        posts = [body["id"] for body in self.bot.posts() if "id" in body]
        memory = sorted(self.bot.memory("log") or [])
        actions = Counter([*posts, *children, *self.world.effects])
        return Outcome(actions, memory, error, list(self.world.wrong), set(self.world.patches), self.bot.points)


def run(text, *, point=None, then=None):
    """The outcome, and for a task that has stopped also that after an operator's retry."""
    world = World()
    bot = Harness(make_agent(text, world), start="2027-01-04T09:00:00Z")
    try:
        if point is not None:
            bot.deploy(make_agent(then, world), at=point)
        trial = Trial(bot, world)
        outcome = trial.finish()
        if "StepsChanged" not in outcome.error:
            return outcome, None
        trial.retry()
        return outcome, trial.finish()
    finally:
        with suppress(AssertionError):  # the point may have been on a path that a parallel branch has changed
            bot.__exit__(None, None, None)


def judge(outcome, *, old, new, edit):
    """What is wrong with an interrupted run, given the uninterrupted ones of the old and the new code."""
    yield from outcome.problems
    yield from (f"{name} was done {count} times" for name, count in outcome.actions.items() if count > 1)
    if outcome.error:
        if "StepsChanged" not in outcome.error or edit in ("same", "reword", "patch"):
            yield f"it stopped: {outcome.error}"
        return
    wanted = old if edit == "patch" and True not in outcome.patches else new
    yield from (f"{name} is missing" for name in wanted.actions.keys() - outcome.actions.keys())
    yield from (f"{name} is extra" for name in outcome.actions.keys() - wanted.actions.keys() - old.actions.keys())
    if outcome.memory != wanted.memory:
        yield f"memory is {outcome.memory}, not {wanted.memory}"


def check(seed, totals=None):
    """The findings of one program. Every point is tried, in turn with the same code and with an edit."""
    totals = Counter() if totals is None else totals
    generator = Generator(seed)
    program = generator.program()
    text = source(program)
    old, _ = run(text)
    yield from (f"seed {seed}, uninterrupted: {one}" for one in judge(old, old=old, new=old, edit="same"))
    edited, kind = generator.edit(program)
    new, _ = run(source(edited))
    for index, point in enumerate(old.points):
        if point.startswith(("before return a", "before return b")):  # of a child, perhaps after the handler has ended
            continue
        edit = "same" if (seed + index) % 2 else kind
        outcome, retried = run(text, point=point, then=text if edit == "same" else source(edited))
        totals[f"{'same' if edit == 'same' else 'edited'} code, {'stopped' if outcome.error else 'finished'}"] += 1
        findings = list(judge(outcome, old=old, new=old if edit == "same" else new, edit=edit))
        if retried is not None:
            after = judge(retried, old=old, new=new, edit="retry")
            findings += [f"after a retry, {one}" for one in after if not one.endswith("drawn again")]
        yield from (f"seed {seed}, {edit} at {point!r}: {one}" for one in findings)
