"""Generates handlers as source code, and edits of them. Each statement has a number, by which its actions are known."""

import copy
import itertools
import random
from dataclasses import dataclass, field

PRELUDE = """
import asyncio
from actonce import Effect, Step, WaitTimeout

async def ask(ctx, name, seconds):
    return await ctx.step("tool", world.work, name, seconds)

async def say(ctx, body):
    await ctx.post("a", body)

async def handler(ctx, payload):
    if payload is not None:
        return "a message was left over"
    i = v = ""
    seen = []
"""
SIMPLE = (
    *("step", "step", "helper_step", "keyed_step", "draw", "memory", "sleep"),
    *("post", "post", "timed_post", "helper_post", "shared_text_post", "keyed_post", "spawn", "child", "effect"),
    *("caught", "fallback_post", "signal"),
)
MAIN_ONLY = ("message", "approval", "timeout", "flaky", "as_completed", "race", "posts_at_once")
BLOCKS = ("loop", "branch", "parallel")
REWORDED = ("post", "timed_post", "helper_post", "spawn")


@dataclass
class Statement:
    type: str
    number: int
    seconds: list[float]
    choice: bool
    blocks: list[list["Statement"]] = field(default_factory=list)
    wording: str = "old"
    is_patched: bool = False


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
        types = SIMPLE + (MAIN_ONLY if is_main else ()) + (BLOCKS * 2 if may_nest and depth < 2 else ())
        seconds = rng.sample([0, 0, 0.01, 0.02, 0.05, 0.1], 6)
        made = Statement(rng.choice(types), next(self.numbers), seconds, rng.random() < 0.5)
        if made.type in BLOCKS:
            is_main = is_main and made.type != "parallel"
            count = 2 if made.type == "branch" else 1
            made.blocks = [self.block(rng.randint(1, 2), depth=depth + 1, is_main=is_main) for _ in range(count)]
        return made

    def edit(self, program):
        """A changed copy, and the kind of the change."""
        rng = self.rng
        edited = copy.deepcopy(program)
        block, is_main = rng.choice(list(blocks_of(edited, is_main=True)))
        index = rng.randrange(len(block))
        kind = rng.choice(("insert", "insert", "delete", "delete", "swap", "reword", "patch"))
        if kind == "delete":
            del block[index]
        elif kind == "swap" and index:
            block[index - 1], block[index] = block[index], block[index - 1]
        elif kind == "reword" and block[index].type in REWORDED:
            block[index].wording = "new"
        else:
            kind = "patch" if kind == "patch" else "insert"
            block.insert(index, self.statement(depth=0, is_main=is_main, may_nest=False))
            block[index].is_patched = kind == "patch"
        return edited, kind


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
        lines += ['if world.patched(ctx.patched("change")):', *indented(own)] if statement.is_patched else own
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
    templates = {
        "step": f"v = world.expect(await ctx.step({name}, world.work, {me}, {a}), {me})",
        "helper_step": f"v = world.expect(await ask(ctx, {me}, {a}), {me})",
        "keyed_step": f'v = world.expect(await ctx.step(Step("keyed", key={me}), world.work, {me}, {a}), {me})',
        "draw": f"world.stays({me}, str(await ctx.uuid(key={me})))",
        "memory": f'ctx.memory.list("log").append({me})',
        "sleep": f"await ctx.sleep(0.3, name={me})",
        "post": f"await ctx.post({sink}, {body})",
        "timed_post": f'await ctx.post({sink}, {body} | {{"at": world.tick()}})',
        "helper_post": f"await say(ctx, {body})",
        "shared_text_post": f'body = {body}\nawait ctx.post("a", body)',
        "keyed_post": f"await ctx.post({sink}, {body}, key={me})",
        "spawn": f'await ctx.spawn({sink}, {{"id": {me}, "text": "{statement.wording}"}})',
        "child": f'world.expect(*await ctx.gather(await ctx.spawn({sink}, {{"id": {me}}})), {me})',
        "effect": f'await ctx.effect(Effect("send", lookup=world.was_sent), world.send, {me}, {a})',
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
    await ctx.post("a", {{"apology": {me}}})
    raise
""",
        "signal": f"""
await ctx.post("a", {{"id": {me}, "signal": {me}}})
world.expect(await ctx.wait_for({me}), {me})
""",
        "approval": f"""
await ctx.post("a", {{"id": {me}, "signal": "approval"}})
world.expect(await ctx.wait_for("approval", timeout="2d"), {me})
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
        "loop": f'outer{n} = i\nfor i in (i + "-1", i + "-2"):\n{inner[0]}\ni = outer{n}',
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
