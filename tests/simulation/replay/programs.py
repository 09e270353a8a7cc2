"""Generates handlers as source code, and edits of them. Each statement has a number, by which its actions are known."""

import copy
import itertools
import random
import re
from dataclasses import dataclass, field

PRELUDE = """
import asyncio
from actonce import Effect, EffectFailed, Step, TaskFailed, WaitTimeout

async def ask(ctx, name, seconds):
    return await ctx.step("tool", world.work, name, seconds)

async def say(ctx, body):
    await ctx.post("a", body)

async def handler(ctx, payload):
    if payload is not None:
        return "a message was left over"
    i = v = ""
    world.begin_run()
    seen = []
"""
SIMPLE = (
    *("step", "step", "helper_step", "keyed_step", "draw", "memory", "sleep"),
    *("post", "post", "timed_post", "helper_post", "shared_text_post", "keyed_post", "spawn", "child", "effect"),
    *("caught", "fallback_post", "signal"),
    *("timed_step", "timed_effect", "timed_child", "memory_post", "plain_draw", "condition", "changes_argument"),
    *("too_slow", "too_slow", "fails", "acts_in_step"),
)
MAIN_ONLY = ("message", "approval", "timeout", "flaky", "as_completed", "race", "posts_at_once")
MAIN_ONLY += ("reminders", "reminders", "fillers", "set", "set")
BLOCKS = ("loop", "branch", "parallel")
EDITS = ("insert", "insert", "delete", "delete", "swap", "reword", "patch", "rename", "wrap", "parallelise", "key")
KEYED = ("step", "post", "timed_post", "spawn", "effect")
"""The statements that an edit can give a key."""
RENAMED = re.compile(r'(?<!")\b(ask|say|work|send|(?:branch|fetch|acts)\d+)\b')
REWORDED = ("post", "timed_post", "helper_post", "spawn")


@dataclass
class Statement:
    type: str
    number: int
    seconds: list[float]
    choice: bool
    variant: int
    blocks: list[list[Statement]] = field(default_factory=list)
    wording: str = "old"
    edit: str = ""


class Generator:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.numbers = itertools.count(1)

    def program(self):
        return self.block(self.rng.randint(2, 5), depth=0, is_main=True)

    def block(self, length, *, depth, is_main):
        return [self.statement(depth=depth, is_main=is_main) for _ in range(length)]

    def statement(self, *, depth, is_main, may_nest=True):
        rng = self.rng
        types = SIMPLE + (MAIN_ONLY if is_main else ()) + (BLOCKS * 3 if may_nest and depth < 2 else ())
        seconds = rng.sample([0, 0, 0.01, 0.02, 0.05, 0.1], 6)
        made = Statement(rng.choice(types), next(self.numbers), seconds, rng.random() < 0.5, rng.randrange(60))
        if made.type in BLOCKS:
            is_main = is_main and made.type != "parallel"
            count = 2 if made.type == "branch" else 1
            made.blocks = [self.block(rng.randint(1, 2), depth=depth + 1, is_main=is_main) for _ in range(count)]
        return made

    def edit(self, program):
        """The source of a changed copy, and the kind of the change."""
        rng = self.rng
        edited = copy.deepcopy(program)
        block, is_main = rng.choice(list(blocks_of(edited, is_main=True)))
        index = rng.randrange(len(block))
        kind = rng.choice(EDITS)
        if kind == "rename":
            return RENAMED.sub(r"\1_renamed", source(edited)), kind
        types = KEYED if kind == "key" else REWORDED
        fitting = [one for each, _ in blocks_of(edited, is_main=True) for one in each if one.type in types]
        if kind == "delete":
            del block[index]
        elif kind == "swap" and index:
            block[index - 1], block[index] = block[index], block[index - 1]
        elif kind == "reword" and fitting:
            rng.choice(fitting).wording = "new"
        elif kind == "key" and fitting:
            rng.choice(fitting).edit = kind
        elif kind in ("wrap", "parallelise"):
            block[index].edit = kind
        else:
            kind = "patch" if kind == "patch" else "insert"
            block.insert(index, self.statement(depth=0, is_main=is_main, may_nest=False))
            block[index].edit = kind
        return source(edited), kind


def blocks_of(block, *, is_main):
    yield block, is_main
    for statement in block:
        for inner in statement.blocks:
            yield from blocks_of(inner, is_main=is_main and statement.type != "parallel")


def source(program):
    lines = [*indented(render_block(program)), "    return seen"]
    return PRELUDE + "\n".join(lines) + "\n"


def indented(lines):
    return [f"    {line}" for line in lines]


def render_block(block):
    lines = []
    for statement in block:
        own = render(statement).strip("\n").split("\n")
        helper = [f"async def helper{statement.number}(i, v):", *indented([*own, "return v"])]
        call = f"helper{statement.number}(i, v)"
        edited = {
            "patch": ['if world.patched(ctx.patched("change")):', *indented(own)],
            "wrap": [*helper, f"v = await {call}"],
            "parallelise": [*helper, f"[v] = await asyncio.gather({call})"],
        }
        lines += edited.get(statement.edit, own)
    return lines or ["pass"]


def render(statement):
    """`i` names the round of each enclosing loop and branch, and `v` is the latest result."""
    n = statement.number
    me = f'f"{n}{{i}}"'
    a, b, c, d, e, f = statement.seconds
    sink = '"a"' if statement.choice else '"b"'
    body = f'{{"id": {me}, "v": v, "text": "{statement.wording}"}}'
    inner = ["\n".join(indented(render_block(block))) for block in statement.blocks] + ["", ""]
    name = '"model"' if statement.choice else f'"s{n}"'
    key = f", key={me}" if statement.edit == "key" else ""
    pause = "await ctx.sleep(2)" if statement.choice else "pass"
    templates = {
        **varying(statement, me, sink),
        **given_up(statement, me),
        "step": f"v = world.expect(await ctx.step(Step({name}{key}), world.work, {me}, {a}), {me})",
        "helper_step": f"v = world.expect(await ask(ctx, {me}, {a}), {me})",
        "keyed_step": f'v = world.expect(await ctx.step(Step("keyed", key={me}), world.work, {me}, {a}), {me})',
        "draw": f"world.stays({me}, str(await ctx.uuid(key={me})))",
        "memory": f'ctx.memory.list("log").append({me})',
        "sleep": f"await ctx.sleep(0.3, name={me})",
        "post": f"await ctx.post({sink}, {body}{key})",
        "timed_post": f'await ctx.post({sink}, {body} | {{"at": world.tick()}}{key})',
        "helper_post": f"await say(ctx, {body})",
        "shared_text_post": f'body = {body}\nawait ctx.post("a", body)',
        "keyed_post": f"await ctx.post({sink}, {body}, key={me})",
        "spawn": f'await ctx.spawn({sink}, {{"id": {me}, "text": "{statement.wording}"}}{key})',
        "child": f'world.expect(*await ctx.gather(await ctx.spawn({sink}, {{"id": {me}}})), {me})',
        "effect": f'await ctx.effect(Effect("send", lookup=world.was_sent{key}), world.send, {me}, {a})',
        "plain_draw": f"""
drawn{n} = str(await ctx.uuid())
await ctx.post({sink}, {{"id": {me}, "seen": drawn{n}}})
seen.append([{me}, drawn{n}])
""",
        "condition": f"""
rounds{n} = []
while (left := await ctx.step({name}, world.work, [{me}, 1 - len(rounds{n})], 0))[1]:
    world.expect(left, [{me}, 1])
    await ctx.post("a", {{"id": {me}, "signal": {me}}})
    rounds{n}.append(await ctx.wait_for({me}))
""",
        "changes_argument": f"""
basket{n} = {{"items": [], "at": {"world.runs" if statement.choice else 0}}}
await ctx.step("fill{n}", world.fill, basket{n}, {me})
world.expect(basket{n}["items"], [{me}])
""",
        "acts_in_step": f"""
async def acts{n}(name):
    await ctx.post({sink}, {{"id": name + "post", "at": world.runs}})
    await ctx.effect(Effect("send", lookup=world.was_sent), world.send, name, {a})
await ctx.step("s{n}", acts{n}, {me})
""",
        "caught": f"""
try:
    await ctx.step("s{n}", world.fail, {me}, {a})
except ValueError:
    v = world.expect(await ctx.step("fallback{n}", world.work, {me}, {b}), {me})
""",
        "fallback_post": f"""
try:
    await ctx.step("s{n}", world.fail, {me}, {a})
except ValueError:
    await ctx.post({sink}, {body})
""",
        "flaky": f"""
try:
    v = world.expect(await ctx.step("s{n}", world.fail_once, {me}), {me})
except ConnectionError:
    await ctx.post("a", {{"apology": {me}}}, key="sorry " + {me})
    raise
""",
        "signal": f"""
await ctx.post("a", {{"id": {me}, "signal": {me}}})
world.expect(await ctx.wait_for({me}), {me})
""",
        "approval": f"""
await ctx.post("a", {{"id": {me}, "signal": "approval"}})
world.expect(await ctx.wait_for("approval", timeout="2d", returns=str), {me})
""",
        "message": f"""
await ctx.post("a", {{"id": {me}, "message": True}})
world.expect(await ctx.next_message(), {me})
""",
        "timeout": f"""
try:
    async with asyncio.timeout(2):
        await ctx.wait_for("never{n}")
except TimeoutError:
    await ctx.post({sink}, {body})
""",
        "posts_at_once": f'await asyncio.gather(*(ctx.post({sink}, {{"id": {me} + k}}) for k in "xy"))',
        "as_completed": f"""
async def fetch{n}(name, pause, seconds):
    await asyncio.sleep(pause)
    return await ctx.step("fetch{n}", world.work, name, seconds)
pauses = {(d, e, f) if statement.choice else (0, 0, 0)}
tasks = [asyncio.create_task(fetch{n}({me} + k, *times)) for k, *times in zip("xyz", pauses, {(a, b, c)})]
order = []
for arrival in asyncio.as_completed(tasks):
    order.append(name := await arrival)
    world.expect(await ctx.step("summary{n}", world.work, name, 0), name)
    await ctx.post({sink}, {{"id": name}})
if not any(pauses):
    await ctx.post({sink}, {{"id": {me}, "seen": order}})
    seen.append([{me}, order])
""",
        "race": f"""
runners = [ctx.step("race{n}", world.work, {me} + k, seconds) for k, seconds in zip("xy", {(a, b)})]
done, pending = await asyncio.wait(list(map(asyncio.create_task, runners)), return_when="FIRST_COMPLETED")
for loser in pending:
    loser.cancel()
winners = sorted(one.result() for one in done)
await ctx.post({sink}, {{"id": {me}, "seen": winners}})
seen.append([{me}, winners])
""",
        "loop": f'outer{n} = i\nfor i in (i + "-1", i + "-2"):\n{inner[0]}\n    {pause}\ni = outer{n}',
        "branch": f'if await ctx.step("if{n}", world.work, {statement.choice}, 0):\n{inner[0]}\nelse:\n{inner[1]}',
        "parallel": f"""
async def branch{n}(i, pause):
    v = ""
    await asyncio.sleep(pause)
{inner[0]}
await asyncio.gather(branch{n}(i + "/1", {a if statement.choice else 0}), branch{n}(i + "/2", {b}))
""",
    }
    return templates[statement.type]


def varying(statement, me, sink):
    """Statements whose input differs in a rerun. `world.runs` stands for the weekday: rounds of one run share it."""
    n = statement.number
    send = 'Effect("send", lookup=world.was_sent), world.send'
    reminder = [
        f'await ctx.post({sink}, {{"id": {me}, "at": world.runs // 2}})',
        f"await ctx.effect({send}, {me}, 0, world.runs // 2)",
        f'await ctx.spawn({sink}, {{"id": {me}, "at": world.runs // 2}})',
        f'world.stays(({me}, k), await ctx.step("model", world.number, {me}, world.runs // 2))',
    ][statement.variant % 4]
    for_member = [
        'world.expect(await ctx.step("model", world.work, member, 0), member)',
        f'await ctx.post({sink}, {{"id": member}})',
        f"await ctx.effect({send}, member, 0)",
        f'await ctx.post({sink}, {{"id": world.expect(await ask(ctx, member, 0), member)}})',
        f'await ctx.post({sink}, {{"id": member}})\n    await ctx.sleep(0.3)',
    ][statement.variant % 5]
    return {
        "timed_step": f'v = world.expect(await ctx.step("model", world.work, {me}, 0, world.tick()), {me})',
        "timed_effect": f"await ctx.effect({send}, {me}, 0, world.tick())",
        "timed_child": f'await ctx.spawn({sink}, {{"id": {me}, "at": world.tick()}})',
        "memory_post": f'await ctx.post({sink}, {{"id": {me}, "children": ctx.memory.counter("children").value}})',
        "reminders": f"for k in range(3):\n    {reminder}\n    await ctx.sleep(2)",
        "fillers": f"""
for k in range(2):
    await ctx.post({sink}, {{"id": {me}, "filler": (k - world.runs) % 3}})
    await ctx.step("tool", world.work, [{me}, k], 0)
""",
        "set": f"""
for member in world.as_set(await ctx.step("members{n}", world.work, [{me} + k for k in "xyz"], 0)):
    {for_member}
""",
    }


def given_up(statement, me):
    """An operation that is too slow, or fails, until the handler has acted on that. Then it would succeed."""
    n = statement.number

    def operations(function, child):
        return [
            f'ctx.step("s{n}", world.{function}, {me})',
            f'ctx.effect(Effect("e{n}", lookup=world.was_sent), world.{function}, {me})',
            f'ctx.post("{function}", {me})',
            f'ctx.gather(await ctx.spawn("{child}", {me}))',
        ]

    slow = [*operations("hang", "slow"), f'ctx.sleep("1h", name={me})'][statement.variant % 5]
    limited = f"async with asyncio.timeout(1):\n        await {slow}"
    outcomes = f"""
    await ctx.effect(Effect("send", lookup=world.was_sent), world.send, {me}, 0)
else:  # a side effect outlasts its timer, and its outcome counts
    if {me} in world.effects:
        world.wrong.append({me} + " took both paths")
"""
    return {
        "too_slow": f"""
try:
    {limited if statement.choice else f"await asyncio.wait_for({slow}, 1)"}
except TimeoutError:{outcomes}""",
        "fails": f"""
try:
    await {operations("refuse", "failing")[statement.variant % 4]}
except (EffectFailed, TaskFailed, world.Refused):{outcomes}""",
    }
