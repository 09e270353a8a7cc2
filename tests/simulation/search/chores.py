"""Generates chores: handlers that read shared memory, give it to a model, and then remove or replace what they read.

A chore runs beside a program's turns, on names of its own. Other tasks write to them between its statements. Half of
the chores also give their model `noise()`, which differs in each run, and so needs `ctx.may_differ`.
"""

import random
import re
from dataclasses import dataclass

READS = {
    "list": ["list(notes)", "notes.last(50)", "notes[:2]", "[notes[at] for at in range(len(notes))]"],
    "map": ["[fields[key] for key in fields]"],
    "set": ["list(members)"],
    "counter": ["as_items(counter.value)"],
    "register": ["ctx.memory.get('register', [])"],
    "text": ["str(text).split()"],
}
REMOVALS = {
    "list": ["notes.clear()", "notes.trim(0)", "del ctx.memory['list']", "for _ in {read}: notes and notes.pop(0)"],
    "map": ["fields.clear()", "del ctx.memory['map']", "for key in list(fields): del fields[key]"],
    "set": ["members.clear()", "for member in {read}: members.discard(member)"],
    "counter": ["counter.clear()", "counter.add(-as_number({read}))"],
    "register": ["ctx.memory['register'] = []", "del ctx.memory['register']"],
    "text": ["text.clear()", "text.set('')", "text.delete(0, len(text))"],
}
REWRITES = {
    "list": "notes.clear(); notes.append({answer})",
    "map": "fields.clear(); fields['summary'] = {answer}",
    "register": "ctx.memory['register'] = {answer}",
    "text": "text.set(as_lines({answer}))",
}
POPS = [
    "[notes.pop(0) for _ in range(len(notes))]",
    "[notes.pop(0)] if notes else []",
    "[notes.pop()] if notes else []",
]
MODELS = [
    "await ctx.step('model{n}', model, {read})",
    "await ctx.step(Step('model{n}', key='k'), model, {read})",
    "await ctx.step('model{n}', lambda: model({read}))",
    "await ctx.step('model{n}', model, {read}, object())",
    "await asyncio.gather(*(ctx.step('model{n}', model, item) for item in {read}))",
    "{read}",
]
OUTPUTS = [
    "await ctx.post('feed', {answer})",
    "await ctx.effect(declared('feed', 'feed{n}'), feed, {answer})",
    "await ctx.spawn('echo', {answer})",
    "result.append({answer})",
]
WAITS = ["await ctx.sleep(0.8)", "await ctx.wait_for('approval')"]
UNRELATED = ["await ctx.step('other', model, [])", "await ctx.step(Step('keyed', key='k'), model, [])"]
HEAD = """\
async def chore(ctx, _):
    notes, fields, members = ctx.memory.list('list'), ctx.memory.map('map'), ctx.memory.set('set')
    counter, text = ctx.memory.counter('counter'), ctx.memory.text('text')
    result = []
"""


@dataclass(frozen=True)
class Write:
    point: int
    """The number of the statement before which it comes."""
    kind: str
    is_late: bool = False
    """Whether it comes during that statement instead, which is then a wait."""


@dataclass(frozen=True)
class Chore:
    statements: tuple[str, ...]
    writes: tuple[Write, ...]
    error_at: int | None = None
    """The handler raises when it first comes to this statement."""
    outage_at: int | None = None
    """From this statement on, two calls of the model fail."""

    @property
    def source(self):
        lines = enumerate([*self.statements, "return result"])
        return HEAD + "".join(f"    await point({number})\n    {line}\n" for number, line in lines)


def draw_chore(seed):
    rng = random.Random(f"chore/{seed}")
    first, second = rng.choices([*READS, "list", "text"], k=2)
    statements = digest(rng, first, 1)
    if rng.random() < 0.4:
        others = digest(rng, second, 2)
        statements = statements + others if first == second else interleave(rng, statements, others)
    extras = [rng.choice(WAITS), *rng.sample(UNRELATED, rng.randrange(2))]
    statements = interleave(rng, statements, extras)
    if random.Random(f"noise/{seed}").random() < 0.5:
        statements = [re.sub(r"(, model, \w+)\)", r"\1, noise())", line) for line in statements]
        statements = [f"with ctx.may_differ(): {line}" if "noise()" in line else line for line in statements]
    last = len(statements)
    wait = next(point for point, line in enumerate(statements) if line in WAITS)
    points = sorted({rng.randint(1, last), rng.choice([wait, last, rng.randint(0, last)])})
    steps = [point for point, line in enumerate(statements) if "model" in line] or [None]
    return Chore(
        statements=tuple(statements),
        writes=tuple(Write(point, rng.choice(["add", "add", "swap"]), is_late=point == wait) for point in points),
        error_at=rng.choice([None, None, None, last, rng.randint(1, last)]),
        outage_at=rng.choice([None, None, None, steps[-1]]),
    )


def digest(rng, name, number):
    """Return the statements of one digest or rewrite of a name."""
    value = rng.choice(READS[name])
    is_partial = value == "notes[:2]"
    if rng.random() < 0.25:
        value = f"await ctx.step('read{{n}}', call, lambda: {value})"
    lines = [f"{{read}} = {value}", "{answer} = " + rng.choice(MODELS), rng.choice(OUTPUTS)]
    if name == "list" and rng.random() < 0.4:
        lines[0] = "{read} = " + rng.choice(POPS)
    elif name in REWRITES and not is_partial and rng.random() < 0.5:
        lines[-1] = REWRITES[name]
    else:
        lines.insert(rng.choice([1, 1, 2, 3]), REMOVALS[name][-1] if is_partial else rng.choice(REMOVALS[name]))
    return [line.format(n=number, read=f"read{number}", answer=f"answer{number}") for line in lines]


def interleave(rng, first, second):
    """Mix two lists, and keep the order within each."""
    sources = [iter(first)] * len(first) + [iter(second)] * len(second)
    rng.shuffle(sources)
    return [next(source) for source in sources]
