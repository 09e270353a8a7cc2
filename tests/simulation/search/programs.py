"""Generates programs as source code, which both the runtime and the oracle run.

In a handler, `last` is the latest answer from outside. It goes into every action, so two runs never look alike.

Memory has two parts. Only the turns use the *private* names, one turn after another, with every kind of write. All
tasks add to the *common* names at any time, and at most one bystander sweeps them: it clears them, and returns what
they held. A program that *bills* has no private names or schedules, so its turns may end in any order. Each of them
draws an invoice number instead.

A retry may call a step again whose error was caught, and then rightly takes a second path. So a program with retries
never fails inside an `except` arm, and finishes a step between such an arm and a failure, which keeps the error.
"""

import itertools
import random
from dataclasses import dataclass

from tests.simulation.search.carts import Cart
from tests.simulation.search.chores import Chore, draw_chore
from tests.simulation.search.incidents import Incidents
from tests.simulation.search.pagers import Pager
from tests.simulation.search.races import Race
from tests.simulation.search.setups import SERVICES
from tests.simulation.search.wallets import Wallet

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

async def insist(action, word, limit_s=None):
    for attempt in range(1_000):
        request = f"{word}~{attempt}" if NUMBERS_ATTEMPTS else word
        try:
            return await wait_for(action(request), limit_s)
        except Exception as error:
            caught(error)
            if NUMBERS_ATTEMPTS:  # otherwise the error may be the replay of an earlier attempt
                report_failure(request, error)
            if "<error" in str(error):  # the service has declined it
                raise
    raise ValueError("<exhausted>")

async def in_step(ctx, name, action):
    async def outer():
        return await action()
    return await ctx.step(name, outer)

async def announce(ctx, word):
    await insist(lambda request: ctx.post("feed", request), word)

async def as_they_end(*branches):
    results = []
    async def follow(branch):
        results.append(await branch)
    await gather(*map(follow, branches))
    return results

async def billed(ctx, customer, turn):
    invoices, customers = ctx.memory.counter("invoices"), ctx.memory.list("customers")
    invoices.add(1)
    number = invoices.value
    await ctx.step("letter", write_letter, customer, customers.last(20))
    value = await turn(ctx)
    customers.append(customer)
    return {"invoice": number, "value": value}

async def child(ctx, word):
    await announce(ctx, f"child:{word}")
    add_to_common(ctx, f"child:{word}", 1_000)
    return f"did:{word}"

async def hook(ctx, word):
    await announce(ctx, f"hook:{word}")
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
NOTE_ERROR = "    seen.append(caught(error))"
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
    turns: tuple[str, ...] = ()
    """The source of each turn's handler."""
    retries: int = 0
    has_hook: bool = False
    is_conversation: bool = False
    is_queued: bool = False
    """Whether each turn is submitted without waiting for the result of the one before."""
    bills: bool = False
    is_retried: bool = False
    """Whether an operator retries a turn that has failed: at once, or in a program that bills, after the last turn."""
    targets: tuple[str, ...] = ()
    """The keys of waiting tasks that a turn may cancel."""
    bystanders: tuple[Bystander, ...] = ()
    races: tuple[Race, ...] = ()
    chore: Chore | None = None
    cart: Cart | None = None
    """A program with a cart has nothing else."""
    incidents: Incidents | None = None
    """Nor has one with incidents."""
    wallet: Wallet | None = None
    """Nor has one with a wallet."""
    pager: Pager | None = None
    """Nor has one with a pager."""
    numbers_attempts: bool = False
    """Whether the attempts of a retry loop have different bodies."""
    gives_up: bool = False
    """Whether the tries of an action may run out, and an operator may give it up. Each is then in a loop."""

    @property
    def turn_keys(self):
        return [f"turn{number}" for number in range(len(self.turns))]

    @property
    def source(self):
        chore = self.chore.source if self.chore else ""
        return "\n".join([f"NUMBERS_ATTEMPTS = {self.numbers_attempts}\n", PRELUDE, *self.turns, chore])


def indented(lines):
    return [f"    {line}" for line in lines]


class Generator:
    """Draws one program. A method for a statement returns its lines."""

    def __init__(self, seed):
        self.seed = seed
        self.rng = random.Random(f"program/{seed}")
        self.numbers = itertools.count(1)
        self.bills = self.rng.random() < 0.2
        self.is_conversation = self.bills or self.rng.random() < 0.7
        self.is_queued = self.is_conversation and self.rng.random() < 0.3
        self.retries = self.rng.choice((0, 0, 1, 2))
        self.is_retried = self.bills or (not self.is_queued and self.rng.random() < 0.7)
        self.gives_up = not self.retries and self.rng.random() < 0.4
        self.memories = ["ctx.memory", "ctx.conversation"] if self.is_conversation else ["ctx.memory"]
        self.targets = []
        self.depth = 0
        self.open_except_arms = 0
        self.has_caught = False

    def program(self):
        return Program(
            turns=tuple("\n".join(self.turn(number)) + "\n" for number in range(TURNS)),
            retries=self.retries,
            has_hook=self.rng.random() < 0.7,
            is_conversation=self.is_conversation,
            is_queued=self.is_queued,
            bills=self.bills,
            is_retried=self.is_retried,
            targets=tuple(self.targets),
            bystanders=tuple(self.bystanders()),
            chore=draw_chore(self.seed) if self.rng.random() < 0.4 and not self.gives_up else None,
            numbers_attempts=self.rng.random() < 0.75,
            gives_up=self.gives_up,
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
        if self.rng.random() < 0.4:
            lines += self.sure_action()
        if number > 0:
            lines += self.writes(REMOVALS)
        if number == 0 or (number == 1 and self.rng.random() < 0.4):
            lines += self.rng.choice((self.caught_step, self.caught_step, self.caught_effect, self.step))()
        lines += self.block(self.rng.randint(1, 2) if number == 0 else self.rng.randint(0, 1))
        if number == 0 and self.rng.random() < 0.5:  # a replay after an action, which may meet late entries
            lines += [*self.sure_action(), *self.post(), f"await ctx.sleep({UNLOADING_SLEEP_S})"]
        lines += [*self.writes(ADDITIONS), *self.common_write(), "return [last, seen]"]
        return [f"async def turn{number}(ctx):", *indented(lines)]

    @property
    def may_fail(self):
        """Whether an error may end the turn here. After one in an `except` arm, a retry may rightly stop the task.

        A turn that bills is retried too, since it starts again if it fails with a number that is no longer current.
        """
        return not ((self.retries or self.bills) and self.open_except_arms)

    def block(self, size):
        weights = {self.post: 3, self.child: 2, self.cancel: 1, self.sleep: 3, self.writes: 2}
        weights |= {self.common_write: 1, self.signal: 1, self.schedule: 2, self.parallel: 3}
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
        failure = self.arm(["last = caught(error)", "seen.append(last)", *remedy])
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

    def effect_call(self, key=None, *, may_decline=True):
        service = "bank" if key else self.rng.choice(SERVICES)
        name = service if key else f"{service}{next(self.numbers)}"
        word = f'"declined" + {self.word()}' if may_decline and self.rng.random() < 0.3 else self.word()
        return self.action(f'ctx.effect(declared("{service}", "{name}", {{key!r}}), {service}, {{word}})', word, key)

    def action(self, template, word, key):
        """Make an action bare, or in a loop that tries again after any error or a timeout. Either may be in a step."""
        if self.gives_up or self.rng.random() < 0.3:
            limit_s = self.rng.choice((None, None, 0.08, 0.3))
            call = f"insist(lambda request: {template.format(word='request', key=None)}, {word}, {limit_s})"
        else:
            call = template.format(word=word, key=key or self.key())
        if self.rng.random() < 0.25:
            call = f'in_step(ctx, "outer{next(self.numbers)}", lambda: {call})'
        return f"last = await {call}"

    def sure_action(self):
        """Make a post or an effect that raises no error."""
        return [self.effect_call(may_decline=False)] if self.rng.random() < 0.5 else self.post()

    def parallel(self):
        """Gather branches that cannot fail. The handler goes on with their results, often as they end."""
        statements = (self.sure_action, self.sure_action, self.tolerated_step, self.child, self.sleep, self.signal)
        names = [f"branch{next(self.numbers)}" for _ in range(self.rng.choice((2, 2, 3)))]
        lines = []
        for name in names:
            body = [line for statement in self.rng.sample(statements, self.rng.randint(1, 2)) for line in statement()]
            lines += [f"async def {name}(last, seen):", *indented([*body, "return [last, seen]"])]
        calls = ", ".join(f"{name}(last, [])" for name in names)
        join = self.rng.choice(("gather", "as_they_end"))
        return [*lines, f"seen.append(await {join}({calls}))", "last = seen[-1][0][0]"]

    def step(self):
        return [*self.uncaught(self.step_call()), "seen.append(last)"]

    def effect(self):
        return [*self.uncaught(self.effect_call()), "seen.append(last)"]

    def caught_step(self):
        return self.caught(self.step_call(), "OSError")

    def caught_effect(self):
        return self.caught(self.effect_call(), "OSError")

    def tolerated_step(self, name=None):
        self.has_caught = True
        return ["try:", f"    {self.step_call(name)}", "except OSError as error:", NOTE_ERROR]

    def tolerated_effect(self, key):
        self.has_caught = True
        return ["try:", f"    {self.effect_call(key)}", "except OSError as error:", NOTE_ERROR]

    def post(self, key=None):
        service = self.rng.choice(SERVICES) if not key else "feed"
        return [self.action(f'ctx.post("{service}", {{word}}, key={{key!r}})', self.word(), key)]

    def child(self, key=None):
        # The oracle runs each child to its end, also that of a cancelled turn.
        arguments = f"{self.word()}, key={key or self.key()!r}, cancel_with_parent=False"
        lines = [f'spawned = await ctx.spawn("child", {arguments})']
        if self.rng.random() < 0.5:
            lines.append("seen.append(await ctx.gather(spawned))")
        return lines

    def schedule(self):
        if self.bills:
            return self.post()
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
        if self.bills:
            return ["pass"]
        chosen = self.rng.sample(templates, self.rng.randint(2, 5))
        return [line for template in chosen for line in self.filled(template).splitlines()]

    def common_write(self):
        return [f"add_to_common(ctx, {self.word()}, {next(self.numbers)})"]

    def filled(self, template):
        memory = self.memories[0 if self.rng.random() < 0.25 else -1]
        member = self.rng.choice(("lamp", "lamp", "desk"))
        return template.format(memory=memory, member=member, word=self.word(), number=next(self.numbers))
