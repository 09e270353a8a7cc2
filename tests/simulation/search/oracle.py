"""Looks for one run of a program that explains all evidence. It imports nothing of the runtime.

Each handler runs once, on plain data, without replay. A call gets one of the answers that a real call with the same
input gave. A wait with a timeout may also time out, and branches may end in any order. All combinations are tried.

An action has only two possible ends: it happens once and returns, or it is declined. Only in an agent that does not
pause may an effect also be in doubt after a fault, whether it has acted or not.

A turn that a user has cancelled stops anywhere. Like one that fails, it keeps the memory as of its last action.
An operator's retry continues the same run.
If the retry fails with the old memory that its steps need, the handler runs once more, and a failed call may succeed.
"""

import copy
from collections import Counter
from contextlib import suppress
from functools import lru_cache
from itertools import permutations

from tests.simulation.search.evidence import CANCELLED, COMMON_NAMES, PRIVATE_NAMES, Difference, hook_word, reason
from tests.simulation.search.plain_memory import PlainMemory
from tests.simulation.search.setups import SERVICES


class Stopped(BaseException):
    """A cancelled turn, or one of its branches, got no further."""


class WaitTimeout(Exception):
    pass


@lru_cache(maxsize=1)
def load(source):
    namespace = {"WaitTimeout": WaitTimeout}
    namespace["caught"] = lambda error: reason(repr(error))
    namespace |= dict.fromkeys(("ask", *SERVICES), "never called")
    namespace["declared"] = lambda service, name, key: service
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

    def __init__(self, program, setup, evidence, choices):
        self.setup = setup
        self.program = program
        self.evidence = evidence
        self.handlers = load(program.source)
        self.handlers.update(gather=self.join, as_they_end=self.join_in_any_order, announce=self.announce)
        self.happened = {action.word for action in evidence.actions}
        self.is_cancelled = False
        self.given = iter(choices)
        self.choices = []
        self.alternatives = []
        """The choices that lead to the options which this run was the first to pass over."""
        self.is_wrong = False
        """Whether no later choice can make this run explain the evidence."""
        self.memory = PlainMemory()
        self.conversation = PlainMemory()
        self.key = None
        """That of the turn which is running."""
        self.kept = None
        """The memory that its failure would leave."""
        self.posts = []
        self.effects = []
        self.children = []
        self.unanswered = []
        self.schedules = {}
        self.results = dict.fromkeys(program.targets, (True, "spared"))

    def run(self):
        for key in self.program.turn_keys:
            self.run_turn(key)
        self.key = None
        for task, hook in self.evidence.hooks.items():
            if not self.may_be_overtaken(hook) or self.choose((True, False)):
                finish(self.handlers["hook"](self, hook_word(task, hook.word)))
        for word in self.children:
            finish(self.handlers["child"](self, word))
        for bystander in self.program.bystanders:
            if bystander.handler == "add" and bystander.key in self.evidence.results:
                self.results[bystander.key] = (True, finish(self.handlers["add"](self, bystander.key)))

    def may_be_overtaken(self, hook):
        """Whether a fault may have ended the hook's first run, so that a retry of its task could come before it."""
        return self.evidence.victims and any(hook.word == f"{key}:cancelled" for key in self.evidence.retries)

    def run_turn(self, key):
        self.key = key
        before = self.kept = copy.deepcopy((self.memory, self.conversation))
        cancellation = self.evidence.cancellation
        self.is_cancelled = cancellation and cancellation.key == key and self.evidence.results[key] == [CANCELLED]
        work_before = list(map(len, self.work))
        result = self.call_turn(key)
        may_have_old_memory = self.program.bills and key in self.evidence.retries
        if not result[0] and may_have_old_memory and self.choose((False, True)):
            self.memory, self.conversation = copy.deepcopy(before)
            result = self.call_turn_again(key, work_before)
        self.results[key] = CANCELLED if self.is_cancelled else result
        if not self.results[key][0]:
            self.memory, self.conversation = self.kept
        self.is_wrong |= self.results[key] not in self.evidence.results[key]

    @property
    def work(self):
        return (self.posts, self.effects, self.children)

    def call_turn(self, key):
        try:
            return (True, finish(self.handlers[key](self)))
        except (OSError, ValueError, Stopped) as error:
            return (False, reason(repr(error)))

    def call_turn_again(self, key, work_before):
        """What both calls do counts once. The second must come to every effect and child of the first."""
        work_between = list(map(len, self.work))
        result = self.call_turn(key)
        for words, start, middle in zip(self.work, work_before, work_between, strict=True):
            first, second = Counter(words[start:middle]), Counter(words[middle:])
            words[start:] = (first | second if words is self.posts else second).elements()
        return result

    def choose(self, options):
        index = next(self.given, None)
        if index is None:
            index = 0
            if not self.is_wrong:
                self.alternatives += [[*self.choices, other] for other in range(1, len(options))]
        self.choices.append(index)
        return options[index]

    def may_stop(self):
        if self.is_cancelled and self.choose((False, True)):
            raise Stopped

    def answer(self, word, other_error=None):
        options = list(self.evidence.answers.get(word, ()))[::-1]
        if other_error is not None:
            options.append(other_error)
        if not options and self.is_cancelled:
            raise Stopped
        if not options:
            self.unanswered.append(word)
            self.is_wrong = True
            return "unanswered"
        chosen = self.choose(options)
        if chosen is other_error:
            raise chosen
        if chosen.is_error:
            raise OSError(f"<{chosen.text}>")
        return chosen.text

    def act(self, actions, request):
        word = request.partition("~")[0]
        if word in self.happened:  # otherwise no call has succeeded, and only errors are left to choose
            actions.append(word)
        if word in self.happened or self.may_be_in_doubt():
            self.keep()
        return self.answer(word)

    def may_be_in_doubt(self):
        """Whether an action that has not happened was in doubt when its turn failed. Only then does it matter."""
        has_failed = self.key is not None and not all(ok for ok, _ in self.evidence.results[self.key])
        # What a cancellation has kept stays, whatever an operator's retry learns of the action.
        was_cancelled = has_failed and CANCELLED in self.evidence.all_results(self.key)
        is_unsure = self.evidence.victims or self.setup.is_flaky or was_cancelled
        return has_failed and is_unsure and not self.is_kept() and self.choose((False, True))

    def keep(self):
        self.kept = copy.deepcopy((self.memory, self.conversation))

    def is_kept(self):
        now = (self.memory, self.conversation)
        return all(one.shown(one) == other.shown(other) for one, other in zip(now, self.kept, strict=True))

    async def announce(self, ctx, word):
        self.posts.append(word)

    async def join(self, *branches):
        results = []
        for branch in branches:
            with suppress(Stopped):
                results.append(await branch)
        if len(results) < len(branches):
            raise Stopped
        return results

    async def join_in_any_order(self, *branches):
        return list(self.choose(list(permutations(await self.join(*branches)))))

    async def step(self, name, function, word=None, failing_calls=()):
        return await function() if word is None else self.answer(word)

    async def effect(self, service, function, request):
        return self.act(self.effects, request)

    async def wait_for(self, name, **options):
        return self.answer(name, WaitTimeout() if options["timeout"] else None)

    async def sleep(self, seconds):
        pass

    async def post(self, sink, body, key=None):
        return self.act(self.posts, body)

    async def spawn(self, kind, word, key=None, cancel_with_parent=None):
        if self.is_cancelled and word not in self.evidence.children:
            raise Stopped
        self.children.append(word)
        if not self.is_cancelled or self.choose((True, False)):  # a child may be cancelled with it, before it acts
            self.keep()
        return word

    async def gather(self, word):
        return [f"did:{word}"]

    async def schedule(self, name, kind, word, every):
        self.may_stop()
        self.schedules[name] = word

    async def unschedule(self, name):
        self.may_stop()
        return self.schedules.pop(name, None) is not None

    async def cancel(self, task):
        self.may_stop()
        self.results[task.removeprefix("target/")] = CANCELLED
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
    actions = [action for action in evidence.actions if not action.is_of_chore]
    yield from compare_counts("posts", [action.word for action in actions if action.is_post], run.posts)
    yield from compare_counts("effects", [action.word for action in actions if not action.is_post], run.effects)
    yield from compare_counts("children", evidence.children, run.children)
    results = dict(run.results)
    swept = {}
    for bystander in run.program.bystanders:
        if bystander.handler == "sweep" and bystander.key in evidence.results:
            swept = next((value for ok, value in reversed(evidence.results[bystander.key]) if ok), {})
            results[bystander.key] = (True, swept)
    for key, expected in results.items():
        kind = "cancellations" if key in run.program.targets else "results"
        for told in evidence.results[key] or ["nothing"]:
            if told != expected:
                yield Difference(kind, f"{key} told {told}, expected {expected}")
    state = evidence.state
    common = count_common(run.memory.shown(COMMON_NAMES))
    yield from compare_values("schedules", state.schedules, run.schedules)
    yield from compare_values("shared memory", state.shared, run.memory.shown(PRIVATE_NAMES))
    yield from compare_values("conversation memory", state.conversation, run.conversation.shown(PRIVATE_NAMES))
    yield from compare_counts("common memory", count_common(state.common, swept), common)


def judge_history(program, setup, evidence):
    """Return the differences from the closest run. There are none if the evidence shows one history."""
    closest = None
    pending = [[]]
    while pending and closest != []:
        run = PlainRun(program, setup, evidence, pending.pop())
        run.run()
        pending += run.alternatives
        differences = list(compare(run, evidence))
        if closest is None or len(differences) < len(closest):
            closest = differences
    return closest
