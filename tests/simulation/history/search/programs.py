"""Generates programs as source code, which both the runtime and the oracle run.

In a handler, `last` is the latest answer from outside. It goes into every action, so two runs never look alike.

Memory has two parts. Only the turns use the *private* names, one turn after another, with every kind of write. All
tasks add to the *common* names at any time, and at most one bystander sweeps them: it clears them, and returns what
they held.

A retry may call a step again whose error was caught, and then rightly takes a second path. So a program with retries
never fails inside an `except` arm, and finishes a step between such an arm and a failure, which keeps the error.
"""

import itertools
import random
from dataclasses import dataclass

TURNS = 3
SHORT_SLEEP_S = 0.05
UNLOADING_SLEEP_S = 0.5

PRELUDE = """\
def add_to_common(ctx, word, amount):
    ctx.memory.counter("total").add(amount)
    ctx.memory.list("log").append(word)
    ctx.memory.set("words").add(word)
    ctx.memory.text("notes").append(word + " ")

def read(memory):
    cart = memory.map("cart")
    fields = [[field, cart[field]] for field in sorted(cart)]
    collections = [fields, sorted(memory.set("tags")), list(memory.list("items"))]
    return [memory.get("state"), memory.counter("count").value, str(memory.text("draft")), *collections]

async def keep_errors():
    return None

async def child(ctx, word):
    await ctx.post("out", f"child:{word}")
    add_to_common(ctx, f"child:{word}", 1_000)
    return f"did:{word}"

async def hook(ctx, word):
    await ctx.post("out", f"hook:{word}")
    add_to_common(ctx, f"hook:{word}", 100_000)

async def add(ctx, word):
    add_to_common(ctx, word, 10_000_000)

async def sweep(ctx, word):
    total, log = ctx.memory.counter("total"), ctx.memory.list("log")
    words, notes = ctx.memory.set("words"), ctx.memory.text("notes")
    swept = {"total": total.value, "log": list(log), "words": list(words), "notes": str(notes)}
    for collection in (total, log, words, notes):
        collection.clear()
    return swept
"""
ADDITIONS = (
    '{memory}["state"] = {word}',
    '{memory}.map("cart")["{member}"] = {word}',
    '{memory}.set("tags").add("{member}")',
    '{memory}.list("items").append({word})',
    '{memory}.counter("count").add({number})',
    '{memory}.text("draft").append({word})',
    '{memory}.text("draft").insert(0, {word})',
)
REMOVALS = (
    'if "state" in {memory}:\n    del {memory}["state"]',
    'if "{member}" in {memory}.map("cart"):\n    del {memory}.map("cart")["{member}"]',
    '{memory}.map("cart").clear()',
    '{memory}.set("tags").discard("{member}")',
    '{memory}.set("tags").clear()',
    'if {memory}.list("items"):\n    seen.append({memory}.list("items").pop())',
    'if {memory}.list("items"):\n    del {memory}["items"]',
    '{memory}.list("items").trim(1)',
    '{memory}.list("items").clear()',
    '{memory}.counter("count").add(-{number})',
    '{memory}.counter("count").clear()',
    'if len({memory}.text("draft")) > 3:\n    {memory}.text("draft").delete(1, 3)',
    '{memory}.text("draft").set({word})',
    '{memory}.text("draft").clear()',
)
CONDITIONS = (
    '"state" in {memory}',
    '"{member}" in {memory}.map("cart")',
    '"{member}" in {memory}.set("tags")',
    'len({memory}.list("items")) % 2',
    '{memory}.counter("count").value % 2',
    'len({memory}.text("draft")) % 2',
)


@dataclass(frozen=True)
class Bystander:
    """A task that writes to the common names at about the time when a turn's handler ends."""

    key: str
    turn: int
    handler: str
    guard: str
    is_on_holder: bool
    delay_s: float


@dataclass(frozen=True)
class Program:
    source: str
    replay: str
    retries: int
    has_hook: bool
    is_conversation: bool
    is_queued: bool
    """Whether each turn is submitted without waiting for the result of the one before."""
    targets: tuple[str, ...]
    """The keys of waiting tasks that a turn may cancel."""
    bystanders: tuple[Bystander, ...]
    on_doubt: str | None = None
    """The agent's policy, if its services are unreliable."""
    timeout_s: float = 0.1
    """What the sinks and effects of those services declare."""
    numbers_attempts: bool = False
    """Whether the attempts of a retry loop have different bodies."""
    gives_up: bool = False
    """Whether the tries of an action may run out, and an operator may give it up."""


def indented(lines):
    return [f"    {line}" for line in lines]


class Generator:
    """Draws one program. A method for a statement returns its lines."""

    def __init__(self, seed):
        self.rng = random.Random(f"program/{seed}")
        self.numbers = itertools.count(1)
        self.is_conversation = self.rng.random() < 0.7
        self.retries = self.rng.choice((0, 1, 2))
        self.memories = ["ctx.memory", "ctx.conversation"] if self.is_conversation else ["ctx.memory"]
        self.targets = []
        self.depth = 0
        self.open_except_arms = 0
        self.has_caught = False

    def program(self):
        turns = ["\n".join(self.turn(number)) + "\n" for number in range(TURNS)]
        return Program(
            source="\n".join([PRELUDE, *turns]),
            replay=self.rng.choice(("exact", "lenient")),
            retries=self.retries,
            has_hook=self.rng.random() < 0.7,
            is_conversation=self.is_conversation,
            is_queued=self.is_conversation and self.rng.random() < 0.3,
            targets=tuple(self.targets),
            bystanders=tuple(self.bystanders()),
        )

    def bystanders(self):
        turn = self.rng.choice((0, 0, 1))
        handlers = self.rng.choice(((), ("add",), ("add", "add"), ("add", "sweep"), ("add", "sweep")))
        for number, handler in enumerate(handlers):
            yield Bystander(
                key=f"bystander{number}",
                turn=turn,
                handler=handler,
                guard=self.rng.choice(("majority", "available")),
                is_on_holder=self.rng.random() < 0.8,
                delay_s=0.001 * number + self.rng.choice((0.0, 0.0005, 0.002)),
            )

    def turn(self, number):
        """Make a turn's handler. Later turns are shorter: they mostly show and delete what earlier ones wrote."""
        self.has_caught = False
        reads = ", ".join(f"read({memory})" for memory in self.memories)
        lines = [f'last = "turn{number}"', f"seen = [{reads}]"]
        if number > 0:
            lines += self.writes(REMOVALS)
        if number == 0 or (number == 1 and self.rng.random() < 0.4):
            lines += self.rng.choice((self.caught_step, self.caught_step, self.caught_effect, self.step))()
        lines += self.block(self.rng.randint(1, 2) if number == 0 else self.rng.randint(0, 1))
        if number == 0 and self.rng.random() < 0.3:  # a replay after an action, which may meet late entries
            lines += [*self.post(), f"await ctx.sleep({UNLOADING_SLEEP_S})"]
        lines += [*self.writes(ADDITIONS), *self.common_write(), "return [last, seen]"]
        return [f"async def turn{number}(ctx):", *indented(lines)]

    @property
    def may_fail(self):
        return not (self.retries and self.open_except_arms)

    def block(self, size):
        weights = {self.post: 3, self.child: 2, self.schedule: 2, self.cancel: 1, self.sleep: 3, self.writes: 2}
        weights |= {self.common_write: 1, self.signal: 1}
        if self.may_fail:
            weights |= {self.step: 3, self.effect: 1}
        if self.depth < 2 and not self.open_except_arms:
            weights |= {self.caught_effect: 1, self.timed_signal: 1, self.branch: 2}
        if self.depth < 2:
            weights[self.caught_step] = 1
        statements = self.rng.choices(list(weights), list(weights.values()), k=size)
        return [line for statement in statements for line in statement()]

    def arm(self, opening=()):
        self.depth += 1
        lines = [*opening, *self.block(self.rng.randint(0 if opening else 1, 2))]
        ending = self.rng.random()
        if ending < 0.25:
            lines += [*self.writes(ADDITIONS), "return [last, seen]"]
        elif ending < 0.35 and self.may_fail:
            lines += self.uncaught(f'raise ValueError(f"<raised{next(self.numbers)}:{{last}}>")')
        self.depth -= 1
        return indented(lines)

    def caught(self, call, errors):
        """Put a call into `try`. Both arms may begin with an action of the same key, but with another body."""
        key = f"key{next(self.numbers)}"
        action = self.rng.choice((None, None, None, self.post, self.child, self.tolerated_effect, self.tolerated_step))
        success = self.arm(["seen.append(last)", *(action(key) if action else ())])
        self.has_caught = True
        self.open_except_arms += 1
        remedy = action(key) if action else self.rng.choice((self.child, self.schedule, self.cancel, self.writes))()
        failure = self.arm(["last = reason(repr(error))", "seen.append(last)", *remedy])
        self.open_except_arms -= 1
        return ["try:", f"    {call}", f"except {errors} as error:", *failure, "else:", *success]

    def uncaught(self, line):
        if self.retries and self.has_caught:
            return [f'await ctx.step("keep{next(self.numbers)}", keep_errors)', line]
        return [line]

    def word(self):
        return f'f"{next(self.numbers)}:{{last}}"'

    def key(self):
        return self.rng.choice((None, f"key{next(self.numbers)}"))

    def step_call(self, name=None):
        """Make a step, some of whose calls fail without a fault. The second call is usually a successor's."""
        name = name or self.rng.choice(("ask", f"ask{next(self.numbers)}"))
        failing_calls = self.rng.choice(((), (), (), (), (1,), (1,), (2,), (2,), (2,), (1, 2, 3)))
        return f'last = await ctx.step("{name}", ask, {self.word()}, {list(failing_calls)})'

    def effect_call(self, key=None):
        lookup = self.rng.choice(("", ", lookup=look_up, timeout=0.1"))
        name = "act" if key else f"act{next(self.numbers)}"
        return f'last = await ctx.effect(Effect("{name}", key={key or self.key()!r}{lookup}), act, {self.word()})'

    def step(self):
        return [*self.uncaught(self.step_call()), "seen.append(last)"]

    def effect(self):
        return [*self.uncaught(self.effect_call()), "seen.append(last)"]

    def caught_step(self):
        return self.caught(self.step_call(), "OSError")

    def caught_effect(self):
        return self.caught(self.effect_call(), "(OSError, EffectInDoubt)")

    def tolerated_step(self, name):
        self.has_caught = True
        return ["try:", f"    {self.step_call(name)}", "except OSError:", '    seen.append("failed")']

    def tolerated_effect(self, key):
        self.has_caught = True
        return ["try:", f"    {self.effect_call(key)}", "except (OSError, EffectInDoubt):", '    seen.append("failed")']

    def post(self, key=None):
        return [f'await ctx.post("out", {self.word()}, key={key or self.key()!r})']

    def child(self, key=None):
        lines = [f'spawned = await ctx.spawn("child", {self.word()}, key={key or self.key()!r})']
        if self.rng.random() < 0.5:
            lines.append("seen.append(await ctx.gather(spawned))")
        return lines

    def schedule(self):
        name = self.rng.choice(("daily", "daily", "other"))
        if self.rng.random() < 0.35:
            return [f'seen.append(await ctx.unschedule("{name}"))']
        return [f'await ctx.schedule("{name}", "reminder", {self.word()}, every="1d")']

    def cancel(self):
        if len(self.targets) < 2:
            self.targets.append(f"target{len(self.targets)}")
        return [f'seen.append(await ctx.cancel("target/{self.targets[-1]}"))']

    def sleep(self):
        return [f"await ctx.sleep({self.rng.choice((SHORT_SLEEP_S, UNLOADING_SLEEP_S, UNLOADING_SLEEP_S))})"]

    def signal_call(self, timeout_s):
        delay_s = self.rng.choice((SHORT_SLEEP_S, SHORT_SLEEP_S, UNLOADING_SLEEP_S))
        name = f'request_signal(ctx, "go{next(self.numbers)}", {delay_s})'
        return f"last = await ctx.wait_for({name}, timeout={timeout_s})"

    def signal(self):
        return [self.signal_call(None)]

    def timed_signal(self):
        return self.caught(self.signal_call(0.15), "WaitTimeout")

    def branch(self):
        return [f"if {self.filled(self.rng.choice(CONDITIONS))}:", *self.arm(), "else:", *self.arm()]

    def writes(self, templates=ADDITIONS + REMOVALS):
        chosen = self.rng.sample(templates, self.rng.randint(2, 5))
        return [line for template in chosen for line in self.filled(template).splitlines()]

    def common_write(self):
        return [f"add_to_common(ctx, {self.word()}, {next(self.numbers)})"]

    def filled(self, template):
        memory = self.memories[0 if self.rng.random() < 0.25 else -1]
        member = self.rng.choice(("lamp", "lamp", "desk"))
        return template.format(memory=memory, member=member, word=self.word(), number=next(self.numbers))
