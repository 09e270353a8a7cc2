"""`python -m tests.fuzz --inputs 1000000`: all targets, each in a process of its own. Exit status 1 on any finding.

A process of its own gives each target a peak memory of its own, and survives a crash or hang in native code.

Each target in `targets/` has valid seed inputs. Most mutations change one node of the decoded input, so they get past
the syntax. The parsers inside libraries, such as OpenSSL and the NATS client, are not targets. The findings are:

    crash   An exception that the parser does not promise, even one that was only logged; or a dead process.
    hang    One input took 5 s of CPU time.
    memory  One input raised the process's peak by 64 MiB.
    leak    In a run's second half, more than one allocation for every fourth input outlived its batch of 500.
"""

import argparse
import faulthandler
import gc
import importlib
import multiprocessing
import resource
import sys
import time

from tests.fuzz.registry import all_targets
from tests.fuzz.runner import Finding, Report, fuzz

BATCH_S_MAX = 300
"""Real time, for native code that never returns to the interpreter."""


def work(target, inputs, options, batch, pipe):
    def begin(number):
        batch.value = number
        faulthandler.dump_traceback_later(BATCH_S_MAX, exit=True)

    faulthandler.enable()
    report = fuzz(target, inputs=inputs, seed=options.seed, first_batch=options.first_batch, on_batch=begin)
    pipe.send((report, time.process_time(), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss))


def run_apart(target, inputs, options):
    """The report, the CPU seconds, and the peak memory in the unit of `ru_maxrss`."""
    context = multiprocessing.get_context("fork")
    batch = context.Value("q", 0, lock=False)
    ours, theirs = context.Pipe(duplex=False)
    process = context.Process(target=work, args=(target, inputs, options, batch, theirs))
    process.start()
    theirs.close()
    with ours:
        try:
            return ours.recv()
        except EOFError:
            process.join()
            detail = f"the process ended with status {process.exitcode}"
            return Report(findings=[Finding(kind="crash", batch=batch.value, input=None, detail=detail)]), 0.0, 0
        finally:
            process.join()


def main(arguments):
    targets = all_targets()
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__.splitlines()[0])
    parser.add_argument("--inputs", type=int, default=30_000, help="in all, divided by the targets' shares")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--target", action="append", choices=targets, help="only this one; may be repeated")
    parser.add_argument("--first-batch", type=int, default=0, help="to repeat a finding")
    options = parser.parse_args(arguments)
    chosen = []
    for target in map(targets.get, options.target or targets):
        try:
            if target.needs:
                importlib.import_module(target.needs)
            chosen.append(target)
        except ImportError as error:
            print(f"{target.name} is skipped: {error}")
    shares = sum(target.share for target in chosen)
    inputs = findings = cpu_s = 0
    gc.freeze()
    print(f"{'target':24}{'accepted':>10}{'refused':>10}{'CPU s':>8}{'peak MiB':>10}", flush=True)
    for target in chosen:
        report, took_s, peak = run_apart(target, -(-options.inputs * target.share // shares), options)
        peak_mib = peak >> (20 if sys.platform == "darwin" else 10)
        print(f"{target.name:24}{report.accepted:10,}{report.refused:10,}{took_s:8.1f}{peak_mib:10}", flush=True)
        for finding in {finding.place: finding for finding in report.findings}.values():
            again = f"--seed {options.seed} --target {target.name} --first-batch {finding.batch} --inputs 500"
            print(f"{finding}\nrepeat it with: python -m tests.fuzz {again}\n", flush=True)
        inputs += report.inputs
        findings += len(report.findings)
        cpu_s += took_s
    print(f"{inputs:,} inputs, {len(chosen)} targets, seed {options.seed}, {cpu_s:.0f} s of CPU: {findings} findings")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
