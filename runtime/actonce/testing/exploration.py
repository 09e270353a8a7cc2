"""`explore`: runs a test's scenario on two or three replicas, once for each fault at each point."""

from __future__ import annotations

import inspect
import json
import logging
import random  # noqa: TID251 - draws only from seeded generators
import sys
import time  # noqa: TID251 - shows progress at real intervals
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from actonce.core.errors import ConfigError
from actonce.model.agent import Agent
from actonce.sim.locks import SIMULATED_URL
from actonce.testing.faults import DEFAULT_KINDS, Fault, check_kinds, list_faults, parse_fault
from actonce.testing.harness import Harness
from actonce.testing.progress import without_libraries
from actonce.testing.repair import RepairStopped
from actonce.testing.slow import CannotBeSlow
from actonce.testing.trial import Trial
from actonce.testing.trial_loop import TrialLoop

PROGRESS_S = 10.0
STORY_LINES_MAX = 80
LINE_CHARS_MAX = 200
NOT_REPEATED = (
    "the scenario does not repeat itself: {}. Reset your fakes in its first lines, and let neither the real time nor "
    "random values choose or name its operations."
)


@dataclass(frozen=True, slots=True)
class Exploration:
    """What a passed `explore` has tried. Each name of a trial is an argument for its `only`."""

    trials: list[str]
    takeovers: int
    """How often a task has gone on at another replica, in all trials."""
    needed_operator: list[str]
    """The trials in which a person had to say whether an action had happened, or how a retried task goes on."""
    left_out: dict[str, list[str]]
    """By trial, a line for each action that a successful rerun has left out, as it does if a key has changed."""

    def __str__(self) -> str:
        needed = f"{len(self.needed_operator)} needed an operator: {', '.join(self.needed_operator)}"
        parts = [
            f"{_counted(len(self.trials), 'trial')} passed, with {_counted(self.takeovers, 'takeover')}",
            needed if self.needed_operator else "none needed an operator",
        ]
        if self.left_out:
            trial, lines = next(iter(self.left_out.items()))
            parts.append(f'{len(self.left_out)} left out a side effect, as in "{trial}": {lines[0]}')
        return "; ".join(parts)


def explore(
    agent: Agent,
    scenario: Callable[[Harness], object],
    *,
    replicas: int = 3,
    faults: Iterable[str] = DEFAULT_KINDS,
    sample: int | None = None,
    seed: int = 0,
    only: str | None = None,
    **options: Any,
) -> Exploration:
    """Run `scenario(bot)` on several replicas: twice without a fault, and then once for each fault at each point.

    Each run gets a new `Harness`, but all runs and replicas share the test's global variables. A pass prints and
    returns its `trials`, its `takeovers`, the trials that `needed_operator`, and the side effects that replays
    `left_out`.

    The last two fail no trial. To forbid one, write `assert not explore(agent, scenario).left_out`. The list
    `left_out` also names a side effect that was made again because its key had changed.

    Each trial has one of these faults, which hits the replica that runs the task:

    - "crash": The replica dies, and another takes over. A request that has left still arrives.
    - "cut": The replica loses its peers, and the answer to its open side effect comes late. It returns when the others
      are at rest, or are about to finish the task. In a pair, it loses the tie.
    - "alone": The replica of a pair is cut off, wins the tie, and goes on alone. A pair tries this with each "cut".
    - "offline": The replica is cut off, its steps and side effects fail meanwhile, and it loses the tie-breaker.
    - "fail": One call fails. A step raises `ConnectionRefusedError`. A side effect cannot connect "before" it happens,
      or loses its answer "during" it. Unless an effect is `atomic`, its failed connection needs an operator too.
    - "slow": A side effect times out at once, as with `TimeoutError`, and its service acts later: just within the
      declared timeout, or together with a resend. If a lookup declares no lag, the service acts after that timeout.
      Give your fake the delays of the real service, so that this trial checks what you have declared.
    - "rerun": The replica dies, and in the replay, parallel calls end in reverse order. So do overlapping calls of
      `asyncio.sleep` of up to 3 s.
    - "repair": The task fails after an operation, as through a bug, and an operator retries it at once. No `except`
      clause, failure hook or other task sees that failure. If the retry asks the operator about a side effect, the
      trial ends there, and counts as one that needed an operator.
    - "disk": The replica's disk stalls for a moment. Then each commit takes 5 to 80 ms, there and perhaps on other
      replicas. It is tried at the first point, and before each `ctx.cancel`.
    - "cancel": The task is cancelled.

    The agent keeps its guards, but the other limits of `Harness` apply, and so do these:

    - Because the replicas share their globals, no trial finds a handler that relies on a global which a real failover
      would lose.
    - Each call of the harness takes a moment of virtual time, and a failover takes some seconds, so assert no exact
      times. A `deadline=` ends only those tasks that miss it without a fault.
    - `bot.crash` and `bot.deploy` restart all replicas.
    - Skipping days is cheap. It lets keys and idle conversations expire and renews budgets, but it does not refill a
      rate limit.
    - A wait for a rate limit, a lookup or `asyncio.sleep` passes heartbeat by heartbeat, so shorten those of more than
      a few minutes. A lookup's lag is skipped if the trial has kept the request from its service.

    Args:
        scenario: a sync function that resets its fakes, drives the harness, and asserts what must hold.
        replicas: 3, or 2 for a pair with a tie-breaker. That is simulated, whether or not the agent declares one.
        faults: the kinds to try: by default "crash", "cut", "offline", "fail", "slow", "rerun", "repair" and "disk".
            With "cancel", the scenario must accept a cancelled task too.
        sample: run only this many trials, drawn by `seed`. Those of "disk" are taken last.
        seed: for the sample, and as in `Harness`.
        only: run just this trial, such as "crash during post room", and keep its log.
        options: those of `Harness`, such as `sinks` or `strict`.

    Raises:
        AssertionError: a trial has failed. The message tells what each replica did, and how to repeat the trial.
        ConfigError: an option is invalid, or the scenario runs no handler or does not repeat itself.
    """
    __tracebackhide__ = True
    if type(replicas) is not int or replicas not in (2, 3):
        raise ConfigError(f"replicas={replicas!r}: use 3, or 2 for a pair with a tie-breaker")
    is_pair = replicas == 2
    kinds = check_kinds(faults, is_pair=is_pair)
    if sample is not None and (type(sample) is not int or sample < 1):
        raise ConfigError(f"sample={sample!r}: use a number of trials above zero")
    options = {"start": datetime.now(UTC), **options, "seed": seed}  # noqa: TID251 - the default of a test's start
    takeovers = 0
    needed_operator = []
    left_out = {}
    with closing(TrialLoop()) as loop:
        durations: dict[str, float] = {}
        overdue: set[tuple[str, int]] = set()
        run = partial(_run, agent, scenario, replicas, loop, options, durations, overdue)
        chosen = _find_faults(run, kinds) if only is None else [parse_fault(only, is_pair=is_pair)]
        has_deadlines = any(spec.deadline_s for spec in agent.tasks.values())
        if only is not None and (chosen[0].kind == "slow" or has_deadlines):
            with _muted_log(), suppress(AssertionError):  # this run only measures the calls and the tasks
                run(None)
        if sample is not None and sample < len(chosen):
            chosen = _draw_sample(chosen, sample, seed)
        for fault in _with_progress(chosen):
            with _muted_log() if only is None else nullcontext():
                trial = run(fault)
            takeovers += trial.takeovers
            if trial.needed_operator:
                needed_operator.append(str(fault))
            if trial.left_out:
                left_out[str(fault)] = trial.left_out
    exploration = Exploration([str(fault) for fault in chosen], takeovers, needed_operator, left_out)
    print(f"explore: {exploration}")
    return exploration


class _TrialHarness(Harness):
    """The harness of one trial, whose agent keeps its guards."""

    _fake_timeout_s_max = 2.0  # leaves a slow service the time in which a lookup misses

    def __init__(self, agent: Agent, replicas: int, make_trial: Callable[..., Trial], options: dict[str, Any]) -> None:
        self._replicas = replicas
        self._make_trial = make_trial
        super().__init__(agent, **options)

    def _start(self, agent: Agent, **options: Any) -> Trial:
        self.trial = self._make_trial(agent, replicas=self._replicas, **options)
        return self.trial

    def _adapt_guards(self, agent: Agent) -> Agent:
        needs_lock = self._replicas == 2 or agent.is_fenced
        return replace(agent, locks=SIMULATED_URL) if needs_lock else agent


def _find_faults(run: Callable[[Fault | None], Trial], kinds: list[str]) -> list[Fault]:
    __tracebackhide__ = True
    first = run(None)
    try:
        with _muted_log():
            second = run(None)
    except AssertionError as error:
        raise ConfigError(NOT_REPEATED.format("without a fault, it passed once and then failed")) from error
    if differing := {*first.points.passed, *first.calls.passed} ^ {*second.points.passed, *second.calls.passed}:
        raise ConfigError(NOT_REPEATED.format(f"only one of two runs without a fault came to {min(differing)!r}"))
    repairs = first.repair_points.chosen(first.ended)
    points, calls, actions = first.points.passed, first.calls.passed, list(first.durations)
    found = list(list_faults(kinds, points=points, calls=calls, actions=actions, repairs=repairs))
    if not found:
        cure = "submit a task to the harness it is given, and let it run"
        if points:
            cure = "that strikes at none of its operations, so choose other faults"
        raise ConfigError(f"the scenario has no point for {' or '.join(kinds)}: {cure}")
    return found


def _draw_sample(faults: list[Fault], count: int, seed: int) -> list[Fault]:
    """Slow disks only fill up a sample: they try the runtime's own waits more than a program's handling of faults."""
    others = sorted(fault for fault in faults if fault.kind != "disk")
    drawn = random.Random(seed).sample(others, min(count, len(others)))
    return [*drawn, *(fault for fault in faults if fault.kind == "disk")][:count]


def _run(
    agent: Agent,
    scenario: Callable[[Harness], object],
    replicas: int,
    loop: TrialLoop,
    options: dict[str, Any],
    durations: dict[str, float],
    overdue: set[tuple[str, int]],
    fault: Fault | None,
) -> Trial:
    __tracebackhide__ = True
    make_trial = partial(Trial, fault=fault, durations=durations, overdue=overdue, loop=loop)
    bot = _TrialHarness(agent, replicas, make_trial, options)
    try:
        with bot:
            returned = scenario(bot)
            bot.trial.cancel_answers.check(agent)
    except RepairStopped, CannotBeSlow:
        return bot.trial
    except Exception as error:
        raise AssertionError(_report(bot.trial, fault, error, options["seed"])) from error
    except BaseException as error:  # as from `pytest.fail`, or Ctrl-C
        error.add_note(_report(bot.trial, fault, error, options["seed"]))
        raise
    if inspect.iscoroutine(returned) or inspect.isgenerator(returned):
        returned.close()
        raise ConfigError("the scenario must be a plain function: the calls of a harness block, and need no `await`")
    if fault is not None and not bot.trial.struck_task:
        raise ConfigError(NOT_REPEATED.format(f"the trial {str(fault)!r} never came to its point"))
    return bot.trial


def _report(trial: Trial, fault: Fault | None, error: BaseException, seed: int) -> str:
    events = [f"{at_s - trial.story[0][0]:9.2f} s  {who:8}  {_one_line(what)}" for at_s, who, what in trial.story]
    if len(events) > STORY_LINES_MAX:
        struck = next((index for index, line in enumerate(events) if ": FAULT: " in line), len(events))
        first = min(max(0, struck - STORY_LINES_MAX // 4), len(events) - STORY_LINES_MAX)
        events = [*events[first : first + STORY_LINES_MAX], f"({STORY_LINES_MAX} of {len(events)} events)"]
    events += trial.left_out
    failure = "".join(traceback.format_exception(without_libraries(error), chain=False)[1:]).rstrip()
    if fault is None or not trial.struck_task:
        return "\n".join(["the scenario fails without any fault", *events, "", failure])
    name = json.dumps(str(fault), ensure_ascii=False)
    repeat = f"Repeat this trial with: explore(..., only={name}{f', seed={seed}' if seed else ''})"
    return "\n".join([f"the scenario fails in the trial {name}", *events, "", failure, "", repeat])


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _one_line(text: str) -> str:
    shown = text if text.isprintable() else repr(text)[1:-1]
    return shown if len(shown) <= LINE_CHARS_MAX else f"{shown[:LINE_CHARS_MAX]}..."


def _with_progress(faults: list[Fault]) -> Iterator[Fault]:
    shown_at = time.perf_counter()
    for number, fault in enumerate(faults, 1):
        if time.perf_counter() - shown_at >= PROGRESS_S:
            shown_at = time.perf_counter()
            _show(f"exploring trial {number} of {len(faults)}: {_one_line(str(fault))}")
        yield fault


def _show(line: str) -> None:
    """Print to the terminal itself if there is one, since pytest holds back a test's output."""
    try:
        with open("/dev/tty", "w") as terminal:
            print(line, file=terminal)
    except OSError:
        print(line, file=sys.stderr)


@contextmanager
def _muted_log() -> Iterator[None]:
    """Keep the warnings of many passed trials from burying the one that fails."""
    log = logging.getLogger("actonce")
    level = log.level
    log.setLevel(logging.CRITICAL)
    try:
        yield
    finally:
        log.setLevel(level)
