"""Looks for one run of a program that explains all evidence. It imports nothing of the runtime.

Each handler runs once, on plain data, without replay. A call gets one of the answers that a real call with the same
input gave. A wait with a timeout may also time out. After a fault, an effect without a lookup may also be in doubt,
whether it has acted or not. All combinations are tried.

An unreliable service gives an action only two possible ends: it happens once and returns, or it is declined.
"""

import copy
from collections import Counter
from dataclasses import dataclass
from functools import lru_cache

from tests.simulation.history.search.doubt_programs import OPTIONS
from tests.simulation.history.search.evidence import COMMON_NAMES, PRIVATE_NAMES, reason
from tests.simulation.history.search.plain_memory import PlainMemory
from tests.simulation.history.search.programs import TURNS


@dataclass(frozen=True)
class Difference:
    kind: str
    text: str


class EffectInDoubt(Exception):
    pass


class WaitTimeout(Exception):
    pass


@dataclass
class Effect:
    name: str
    key: str | None = None
    lookup: object = None
    timeout: float | None = None
    refusals: tuple = ()
    dedupe_window: str | None = None


@lru_cache(maxsize=1)
def load(source):
    namespace = {"Effect": Effect, "EffectInDoubt": EffectInDoubt, "WaitTimeout": WaitTimeout, "reason": reason}
    namespace |= dict.fromkeys(("ask", "act", "look_up", *OPTIONS), "never called")
    namespace["wait_for"] = lambda action, limit_s: action
    namespace["report_failure"] = lambda request, error: None
    namespace["request_signal"] = lambda ctx, name, delay_s: name
    exec(source, namespace)
    return namespace


def finish(coroutine):
    """Run a coroutine that never waits."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a handler waited in the oracle")


class PlainRun:
    """Runs all tasks of a program once, and is their `ctx`. After the given choices, it takes each first option."""

    def __init__(self, program, evidence, choices):
        self.program = program
        self.evidence = evidence
        self.handlers = load(program.source)
        self.given = iter(choices)
        self.choices = []
        self.alternatives = []
        """The choices that lead to the options which this run was the first to pass over."""
        self.memory = PlainMemory()
        self.conversation = PlainMemory()
        self.posts = []
        self.effects = []
        self.children = []
        self.hooks = []
        self.unanswered = []
        self.schedules = {}
        self.results = dict.fromkeys(program.targets, (True, "spared"))

    def run(self):
        for number in range(TURNS):
            self.run_turn(f"turn{number}")
        if self.program.has_hook:
            self.hooks = [f"{key}:{value}" for key, (ok, value) in self.results.items() if not ok]
        for word in self.hooks:
            finish(self.handlers["hook"](self, word))
        for word in self.children:
            finish(self.handlers["child"](self, word))
        for bystander in self.program.bystanders:
            if bystander.handler == "add":
                self.results[bystander.key] = (True, finish(self.handlers["add"](self, bystander.key)))

    def run_turn(self, key):
        before = copy.deepcopy((self.memory, self.conversation))
        try:
            self.results[key] = (True, finish(self.handlers[key](self)))
        except (OSError, ValueError, EffectInDoubt) as error:
            self.memory, self.conversation = before
            self.results[key] = (False, reason(repr(error)))

    def answer(self, word, other_error=None):
        options = list(self.evidence.answers.get(word, ()))[::-1]
        if other_error is not None:
            options.append(other_error)
        if not options:
            self.unanswered.append(word)
            return "unanswered"
        index = next(self.given, None)
        if index is None:
            index = 0
            self.alternatives += [[*self.choices, other] for other in range(1, len(options))]
        self.choices.append(index)
        chosen = options[index]
        if chosen is other_error:
            raise chosen
        if chosen.is_error:
            raise OSError(f"<{chosen.text}>")
        return chosen.text

    async def step(self, name, function, word=None, failing_calls=()):
        return await function() if word is None else self.answer(word)

    async def effect(self, effect, function, request):
        word = request.partition("~")[0]
        if word in self.evidence.effects:  # otherwise no call has succeeded, and only errors are left to choose
            self.effects.append(word)
        may_doubt = self.evidence.has_faults and effect.lookup is None and not self.program.on_doubt
        return self.answer(word, EffectInDoubt() if may_doubt else None)

    async def wait_for(self, name, **options):
        return self.answer(name, WaitTimeout() if options["timeout"] else None)

    async def sleep(self, seconds):
        pass

    async def post(self, sink, body, key=None):
        self.posts.append(body.partition("~")[0])

    async def spawn(self, kind, word, key=None):
        self.children.append(word)
        return word

    async def gather(self, word):
        scratch = PlainRun(self.program, self.evidence, ())  # a child's writes count later, even if its parent fails
        return [await self.handlers["child"](scratch, word)]

    async def schedule(self, name, kind, word, every):
        self.schedules[name] = word

    async def unschedule(self, name):
        return self.schedules.pop(name, None) is not None

    async def cancel(self, task):
        self.results[task.removeprefix("target/")] = (False, "cancelled")
        return "cancelled"


def compare_counts(kind, seen, expected):
    seen, expected = Counter(seen), Counter(expected)
    for item in sorted(seen.keys() | expected.keys()):
        if seen[item] != expected[item]:
            yield Difference(kind, f"{item}: counted {seen[item]}, expected {expected[item]}")


def compare_values(kind, seen, expected):
    for name in sorted(seen.keys() | expected.keys()):
        if seen.get(name) != expected.get(name):
            yield Difference(kind, f"{name} is {seen.get(name)!r}, expected {expected.get(name)!r}")


def count_common(*parts):
    """Add up values of the common names, whose order is free."""
    counts = Counter()
    for part in parts:
        counts["total"] += part.get("total", 0)
        counts.update(f"{word} in notes" for word in part.get("notes", "").split())
        counts.update(f"{word} in {name}" for name in ("log", "words") for word in part.get(name, ()))
    return counts


def compare(run, evidence):
    """Yield the differences between a plain run and the evidence."""
    yield from compare_counts("calls", (), run.unanswered)
    yield from compare_counts("posts", evidence.posts, run.posts)
    yield from compare_counts("effects", evidence.effects, run.effects)
    yield from compare_counts("children", evidence.children, run.children)
    yield from compare_counts("hooks", evidence.hooks, run.hooks)
    results = dict(run.results)
    swept = {}
    for bystander in run.program.bystanders:
        if bystander.handler == "sweep":
            swept = next((value for ok, value in reversed(evidence.results[bystander.key]) if ok), {})
            results[bystander.key] = (True, swept)
    for key, expected in results.items():
        kind = "cancellations" if key in run.program.targets else "results"
        for told in evidence.results[key] or ["nothing"]:
            if told != expected:
                yield Difference(kind, f"{key} told {told}, expected {expected}")
    state = next(iter(evidence.replicas.values()))
    common = count_common(run.memory.shown(COMMON_NAMES))
    yield from compare_values("schedules", state.schedules, run.schedules)
    yield from compare_values("shared memory", state.shared, run.memory.shown(PRIVATE_NAMES))
    yield from compare_values("conversation memory", state.conversation, run.conversation.shown(PRIVATE_NAMES))
    yield from compare_counts("common memory", count_common(state.common, swept), common)


def compare_replicas(evidence):
    (first, expected), *others = evidence.replicas.items()
    for name, state in others:
        if state != expected:
            yield Difference("replicas differ", f"{name} has {state}, and {first} has {expected}")


def judge(program, evidence):
    """Return the differences from the closest run. There are none if the evidence shows one history."""
    closest = None
    pending = [[]]
    while pending and closest != []:
        run = PlainRun(program, evidence, pending.pop())
        run.run()
        pending += run.alternatives
        differences = list(compare(run, evidence))
        if closest is None or len(differences) < len(closest):
            closest = differences
    misreports = [Difference("false failure", text) for text in evidence.false_failures]
    return [*misreports, *closest, *compare_replicas(evidence)]
