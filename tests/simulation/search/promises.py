"""Checks the promises that need no run of the program: those on commands, hooks, invoice numbers and convergence."""

from collections import Counter
from itertools import combinations

from tests.simulation.search.evidence import KEY_PREFIX, Difference, state_of
from tests.simulation.search.races import check_races


def broken_promises(program, evidence):
    return [
        *(Difference("false failure", text) for text in evidence.false_failures),
        *(Difference("minority's answer", text) for text in evidence.minority_answers),
        *check_cancellation(evidence),
        *check_races(program, evidence),
        *check_retries(evidence),
        *(count_hooks(program, evidence) if program.has_hook else ()),
        *check_undoing(evidence),
        *check_invoices(evidence),
        *compare_replicas(evidence),
    ]


def repeated_actions(evidence):
    """No action happens twice. Only that is promised while some member runs a task without the guard."""
    counts = Counter(action.key for action in evidence.actions)
    return [Difference("repeated action", key) for key, count in counts.items() if count > 1]


def check_cancellation(evidence):
    """A cancellation is answered with the state in which its task ends."""
    asked = evidence.cancellation
    if asked is None or asked.state is None:
        return
    states = [state_of(result) for result in evidence.all_results(asked.key)]
    if asked.state not in states:
        yield Difference("false answer", f"{asked.member} called {asked.key} {asked.state}, and it is {states[-1]}")


def check_retries(evidence):
    """Before its retry, a turn has had one result: an error of the program, or a user's cancellation."""
    for key, retry in evidence.retries.items():
        causes = ("error", "raised")
        if evidence.cancellation and evidence.cancellation.key == key:
            causes += ("cancelled",)
        if len(retry.results) > 1 or not retry.results[0][1].startswith(causes):
            yield Difference("results", f"before its retry, {key} told {retry.results}")


def count_hooks(program, evidence):
    """Each failure has one hook, unless a retry overtakes the hook of a cancellation."""
    keys = (*program.turn_keys, *program.targets)
    due = Counter(f"{key}:{value}" for key in keys for ok, value in evidence.all_results(key) if not ok)
    begun = Counter(hook.word for hook in evidence.hooks.values())
    for word in due - begun - Counter(f"{key}:cancelled" for key in evidence.retries):
        yield Difference("missing hook", word)
    for word in begun - due:
        yield Difference("needless hook", word)


def check_undoing(evidence):
    """A hook begins after its task's last action, and is told of each. Only a retry may act again."""
    for hook in evidence.hooks.values():
        retry = evidence.retries.get(hook.task.partition("/")[2])
        for action in evidence.actions:
            if not action.key.startswith(f"{hook.task}/") or (retry and action.sent_at >= retry.at):
                continue
            if KEY_PREFIX + action.key not in hook.effects:
                yield Difference("hidden action", f"the hook of {hook.task} was not told of {action.key}")
            elif action.sent_at > hook.at:
                yield Difference("action after the hook", f"{action.key} was sent after its task's hook began")
            elif action.at > hook.at:
                yield Difference("early hook", f"{action.key} was under way when its task's hook began")


def check_invoices(evidence):
    """No two turns that have succeeded have the same number."""
    for (first, number), (second, other) in combinations(evidence.invoices.items(), 2):
        if number == other:
            kind = "reused invoice number" if second in evidence.retries else "invoices"
            yield Difference(kind, f"{first} and then {second} got number {number}")


def compare_replicas(evidence):
    (first, expected), *others = evidence.replicas.items()
    for name, state in others:
        if state != expected:
            yield Difference("replicas differ", f"{name} has {state}, and {first} has {expected}")
