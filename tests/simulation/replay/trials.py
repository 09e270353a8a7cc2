"""Interrupts a generated handler at every point, reruns it with the same or with edited code, and judges what
it did."""

import asyncio
import itertools
import linecache
import math
import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, replace

from tests.agents import new_agent
from tests.simulation.replay.programs import Generator, source

from actonce import LAN, CallableSink, SinkRefused, TaskFailed, idempotency_key
from actonce.facade.queries import Queries
from actonce.testing import Harness

ROUNDS_MAX = 400
SETTINGS = replace(LAN, unload_after_s=1.0)
OF_CHILDREN = re.compile(r"before return (?!main)|\w+ wait_for go")
OF_RESTARTS = re.compile("drawn again|both paths|posted the order|is missing")
"""What an operator's retry may cause: it runs the steps again, and counts an action in doubt as done."""
VARYING_INPUT = re.compile("was recorded (with other input|for the step)")
"""After any edit, other input may stop a task, since it cannot be told from another amount or item."""
VARYING = re.compile(r'world\.tick\(\)|world\.runs|ctx\.memory\.counter\("children"\)\.value')
"""What a program reads outside its steps."""
ORDERS = list(itertools.permutations(range(3)))


class World:
    """What lies outside the replica, and so survives its crashes."""

    Refused = SinkRefused

    def __init__(self):
        self.runs = 0
        self.is_reordered = False
        self.effects = []
        self.effect_keys = {}
        self.children = {}
        self.wrong = []
        self.misassigned = []
        self.count_actions = None
        self.failed = set()
        self.draws = {}
        self.patches = set()
        self.tick = itertools.count().__next__

    async def work(self, name, seconds, time=None):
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

    async def send(self, name, seconds, time=None):
        self.effects.append(name)
        self.effect_keys[idempotency_key()] = True
        await asyncio.sleep(seconds)

    async def work_renamed(self, *args):
        return await self.work(*args)

    async def send_renamed(self, *args):
        await self.send(*args)

    async def number(self, name, time):
        return self.tick()

    async def fill(self, basket, name):
        basket["items"].append(name)

    async def hang(self, name, key=None):
        await asyncio.sleep(0 if name in self.effects else 5)

    async def refuse(self, name, key=None):
        if name not in self.effects:
            raise SinkRefused(name, permanent=True)

    def as_set(self, members):
        """In another order in each run, as under another hash seed."""
        self.is_reordered |= self.runs > 1
        return [members[index] for index in ORDERS[self.runs % len(ORDERS)]]

    async def was_sent(self, key):
        return self.effect_keys.get(key)

    def expect(self, value, wanted):
        if value != wanted:
            self.misassigned.append((f"{wanted} got the result of {value}", self.count_actions()))
        return value

    def begin_run(self):
        self.end_run(has_succeeded=False)
        self.runs += 1

    def end_run(self, *, has_succeeded):
        """A wrong value does no harm if the run stops before any further action."""
        self.wrong += [text for text, count in self.misassigned if has_succeeded or self.count_actions() > count]
        self.misassigned.clear()

    def stays(self, name, value):
        if self.draws.setdefault(name, value) != value:
            self.misassigned.append((f"{name} was drawn again", self.count_actions()))

    def patched(self, is_new):
        self.patches.add(is_new)
        return is_new


def make_agent(text, world):
    namespace = {"world": world, "__name__": "generated"}
    file = f"generated-{hash(text)}.py"
    linecache.cache[file] = (len(text), None, text.splitlines(keepends=True), file)
    exec(compile(text, file, "exec"), namespace)
    agent = new_agent("generated")
    for name in ("a", "b", "hang", "refuse"):
        agent.sink(name, CallableSink(world.hang, lookup=world.was_sent))

    @agent.task("a")
    @agent.task("b")
    async def child(ctx, payload):
        ctx.memory.counter("children").add(1)
        return payload["id"]

    @agent.task("slow")
    async def slow(ctx, name):
        world.children[ctx.task] = name
        await ctx.wait_for("go")

    @agent.task("failing", retries=0)
    async def failing(ctx, name):
        world.children[ctx.task] = name
        await world.refuse(name)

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
    is_reordered: bool


class Trial:
    """One task, with a person who answers each question once."""

    def __init__(self, bot, world):
        self.bot = bot
        self.world = world
        world.count_actions = lambda: len(bot.sent) + len(bot.tasks()) + len(world.effects)
        self.answered = set()
        self.was_retried = False
        self.task = bot.submit("main", key="k")

    def finish(self):
        for _ in range(ROUNDS_MAX):
            self.heal_children()
            if self.task.state != "held" and self.task.state != "running":
                break
            if not self.answer():
                self.bot.skip(1)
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

    def heal_children(self):
        for task, name in list(self.world.children.items()):
            child = self.bot.task(task)
            if name in self.world.effects and child.state != "done":
                child.retry() if child.state == "failed" else child.signal("go")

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
        if self.task.state == "failed":
            self.task.retry(accept_differences=True)

    def outcome(self, error):
        self.bot.skip(0)
        children = [one.result() for kind in "ab" for one in self.bot.tasks(kind)]
        posts = [body["id"] for body in self.bot.posts() if "id" in body]
        memory = sorted(self.bot.memory("log") or [])
        actions = Counter([*posts, *children, *self.world.effects])
        world = self.world
        world.end_run(has_succeeded=not error)
        points = self.bot.points
        return Outcome(actions, memory, error, list(world.wrong), set(world.patches), points, world.is_reordered)


def run(text, *, point=None, then=None):
    """The outcome, and for a task that has stopped also that after an operator's retry."""
    world = World()
    sinks = {name: CallableSink(getattr(world, name), lookup=world.was_sent) for name in ("hang", "refuse")}
    bot = Harness(make_agent(text, world), sinks=sinks, settings=SETTINGS, start="2027-01-04T09:00:00Z")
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


def judge(outcome, *, old, new, edit, may_stop=False):
    """What is wrong with an interrupted run, given the uninterrupted ones of the old and the new code."""
    yield from outcome.problems
    doubled = outcome.actions - (old.actions | new.actions)
    yield from (f"{name} was done {outcome.actions[name]} times" for name in doubled)
    if outcome.error:
        is_unconfirmed = edit == "patch" and VARYING_INPUT.search(outcome.error)
        must_go_on = edit in ("same", "patch") and not (outcome.is_reordered or is_unconfirmed or may_stop)
        if "StepsChanged" not in outcome.error or must_go_on:
            yield f"it stopped: {outcome.error}"
        return
    wanted = old if edit == "patch" and True not in outcome.patches else new
    yield from (f"{name} is missing" for name in wanted.actions - outcome.actions)
    if outcome.memory != wanted.memory:
        yield f"memory is {outcome.memory}, not {wanted.memory}"


def steady(text):
    """The program as the guide would have it: nothing that varies is read outside a step."""
    return VARYING.sub("0", text).replace("world.as_set", "list")


def excused(text):
    """The program with its whole handler inside `ctx.may_differ()`."""
    wrapper = "async def handler(ctx, payload):\n    with ctx.may_differ():\n        return await inner(ctx, payload)\n"
    return f"{text}\ninner = handler\n{wrapper}"


def check(seed, totals=None, points_max=math.inf, *, may_differ=False):
    """The findings of one program. Every point is tried, in turn with the same code and with an edit.

    Without `may_differ`, a program whose input varies may stop. Every other seed is then made steady, and must go on.
    """
    totals = Counter() if totals is None else totals
    generator = Generator(seed)
    program = generator.program()
    edited, kind = generator.edit(program)
    text = source(program)
    if may_differ:
        text, edited = excused(text), excused(edited)
    elif seed % 2:
        text, edited = steady(text), steady(edited)
    may_stop = not may_differ and (text, edited) != (steady(text), steady(edited))

    def uninterrupted(program):
        in_order = program.replace("world.as_set", "list")
        return run(excused(in_order) if may_stop else in_order)[0]

    old = uninterrupted(text)
    yield from (f"seed {seed}, uninterrupted: {one}" for one in judge(old, old=old, new=old, edit="same"))
    if len(old.points) > points_max:
        return
    totals["programs"] += 1
    new = uninterrupted(edited)
    for index, point in enumerate(old.points):
        if OF_CHILDREN.match(point):  # perhaps after the handler has ended
            continue
        edit = "same" if (seed + index) % 2 else kind
        outcome, retried = run(text, point=point, then=text if edit == "same" else edited)
        totals[f"{'same' if edit == 'same' else 'edited'} code, {'stopped' if outcome.error else 'finished'}"] += 1
        findings = list(judge(outcome, old=old, new=old if edit == "same" else new, edit=edit, may_stop=may_stop))
        if retried is not None:
            after = judge(retried, old=old, new=old if edit == "same" else new, edit="retry")
            findings += [f"after a retry, {one}" for one in after if not OF_RESTARTS.search(one)]
        yield from (f"seed {seed}, {edit} at {point!r}: {one}" for one in findings)
