"""Feeds mutated inputs to a target, and watches for crashes, hangs and memory growth.

Inputs come in batches. Each has its own generator, fixture and virtual event loop, so it can be repeated alone.
"""

import asyncio
import gc
import inspect
import logging
import resource
import signal
import sys
import traceback
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from tests.fuzz.registry import Refused

from actonce.sim.cluster import simulate

BATCH = 500
HANG_CPU_S = 5.0
"""For one input. CPU time, so that a busy machine is no finding."""
PEAK_GROWTH_BYTES_MAX = 64 * 1024 * 1024
"""By how much one input may raise the process's peak memory."""
CACHE_BLOCKS = 1_000
"""Allocations that may outlive the second half of a run, beside one for every fourth input."""


class Hang(KeyboardInterrupt):
    """Of this class because neither asyncio nor `except Exception` swallows it."""


@dataclass(frozen=True, kw_only=True)
class Finding:
    """A fault, with the input that showed it."""

    kind: str
    """ "crash", "hang", "memory" or "leak"."""
    batch: int
    input: object
    detail: str

    @property
    def place(self):
        """Equal for two findings of one bug."""
        return self.kind, *[line for line in self.detail.splitlines() if line.lstrip().startswith("File ")][-1:]

    def __str__(self):
        return f"{self.kind} in batch {self.batch} on {ascii(self.input)[:1500]}\n{self.detail[-2500:]}"


@dataclass
class Report:
    """What became of a target's inputs."""

    accepted: int = 0
    refused: int = 0
    findings: list = field(default_factory=list)

    @property
    def inputs(self):
        return self.accepted + self.refused + len(self.findings)


def fuzz(target, *, inputs, seed, first_batch=0, hang_cpu_s=HANG_CPU_S, on_batch=lambda batch: None):
    """Run so many mutated inputs. A finding ends its batch, and the next one goes on."""
    seeds = target.seeds()
    report = Report()
    halfway = None
    batch = first_batch
    while report.inputs < inputs and len(report.findings) < 20:
        if halfway is None and inputs >= 4 * BATCH and report.inputs >= inputs // 2:
            halfway = report.inputs, _live_blocks()
        on_batch(batch)
        random = Random(f"{seed}/{target.name}/{batch}")
        mutants = (_mutant(target, random, seeds) for _ in range(min(BATCH, inputs - report.inputs)))
        _Batch(target, batch, report, hang_cpu_s).run(mutants)
        batch += 1
    if halfway is not None and not report.findings:
        count = report.inputs - halfway[0]
        grown = _live_blocks() - halfway[1]
        if grown > CACHE_BLOCKS + count // 4:
            detail = f"{grown:,} allocations outlived the last {count:,} inputs"
            report.findings.append(Finding(kind="leak", batch=batch - 1, input=None, detail=detail))
    return report


def replay(target, inputs):
    """Run these inputs unchanged."""
    report = Report()
    _Batch(target, 0, report, HANG_CPU_S).run(inputs)
    return report


def _mutant(target, random, seeds):
    value = random.choice(seeds)
    for _ in range(random.choice((1, 1, 1, 2, 3))):
        value = target.mutate(random, value, random.choice(seeds))
    return value


class _Batch(logging.Handler):
    """One batch. An exception that a callback raised, or that the product caught and logged, is a crash too."""

    def __init__(self, target, number, report, hang_cpu_s):
        super().__init__(logging.ERROR)
        self._target = target
        self._number = number
        self._report = report
        self._hang_cpu_s = hang_cpu_s
        self._input = None
        self._swallowed = []

    def emit(self, record):
        if record.exc_info:
            self._swallowed.append(record.exc_info[1])

    def run(self, inputs):
        try:
            with self._watching():
                simulate(lambda: self._feed_all(inputs))
        except Hang as error:
            self._found("hang", "".join(traceback.format_exception(error)))
        except MemoryError as error:
            self._found("memory", "".join(traceback.format_exception(error)))
        except Exception as error:
            self._found("crash", "".join(traceback.format_exception(error)))

    async def _feed_all(self, inputs):
        target = self._target
        fixture = (await target.fixture(),) if target.fixture is not None else ()
        asyncio.get_running_loop().set_exception_handler(self._on_loop_error)
        is_async = inspect.iscoroutinefunction(target.feed)
        peak = _peak_bytes()
        for self._input in inputs:
            signal.setitimer(signal.ITIMER_PROF, self._hang_cpu_s)
            is_refused = False
            try:
                result = target.feed(*fixture, self._input)
                if is_async:
                    await result
            except (Refused, *target.refusals):
                is_refused = True
            if self._swallowed:
                raise self._swallowed[0]
            before, peak = peak, _peak_bytes()
            if peak - before > PEAK_GROWTH_BYTES_MAX:
                raise MemoryError(f"one input took {(peak - before) >> 20} MiB")
            self._report.refused += is_refused
            self._report.accepted += not is_refused
        signal.setitimer(signal.ITIMER_PROF, 0)

    def _on_loop_error(self, loop, context):
        self._swallowed.append(context.get("exception") or RuntimeError(context["message"]))

    def _found(self, kind, detail):
        self._report.findings.append(Finding(kind=kind, batch=self._number, input=self._input, detail=detail))

    @contextmanager
    def _watching(self):
        logger = logging.getLogger("actonce")
        propagate = logger.propagate
        logger.propagate = False
        logger.addHandler(self)
        handler = signal.signal(signal.SIGPROF, _raise_hang)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
            signal.signal(signal.SIGPROF, handler)
            logger.removeHandler(self)
            logger.propagate = propagate


def _raise_hang(number, frame):
    raise Hang("the input took too much CPU time")


def _peak_bytes():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def _live_blocks():
    gc.collect()
    gc.collect()  # what the finalizers of the first round let go
    return sys.getallocatedblocks()
