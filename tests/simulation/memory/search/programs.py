"""Generates handlers that read shared memory, give it to a model, and then remove or replace what they have read."""

import random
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
    "await ctx.post('out', {answer})",
    "await ctx.effect('send{n}', send, {answer})",
    "await ctx.spawn('child', {answer})",
    "result.append({answer})",
]
WAITS = ["await ctx.sleep(0.8)", "await ctx.wait_for('approval')"]
UNRELATED = ["await ctx.step('other', model, [])", "await ctx.step(Step('keyed', key='k'), model, [])"]
HEAD = """\
async def job(ctx, _):
    notes, fields, members = ctx.memory.list('list'), ctx.memory.map('map'), ctx.memory.set('set')
    counter, text = ctx.memory.counter('counter'), ctx.memory.text('text')
    result = []
"""


@dataclass(frozen=True)
class Program:
    statements: tuple[str, ...]
    replay: str
    guard: str

    @property
    def source(self):
        lines = enumerate([*self.statements, "return result"])
        return HEAD + "".join(f"    await point({number})\n    {line}\n" for number, line in lines)


def generate(seed):
    rng = random.Random(f"program/{seed}")
    first, second = rng.choices([*READS, "list", "text"], k=2)
    statements = chore(rng, first, 1)
    if rng.random() < 0.4:
        others = chore(rng, second, 2)
        statements = statements + others if first == second else interleave(rng, statements, others)
    extras = [rng.choice(WAITS), *rng.sample(UNRELATED, rng.randrange(2))]
    statements = interleave(rng, statements, extras)
    return Program(tuple(statements), rng.choice(["lenient", "exact"]), rng.choice(["available", "majority"]))


def chore(rng, name, number):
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
