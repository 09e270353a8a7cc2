"""A short seeded run of every fuzz target, and proof that the harness finds what it claims to."""

from dataclasses import replace
from typing import get_args

import pytest
from tests.fuzz import runner
from tests.fuzz.registry import Target, all_targets
from tests.fuzz.runner import BATCH, fuzz, replay
from tests.fuzz.samples import ENTRIES, MESSAGES
from tests.fuzz.targets.routes import REQUESTS
from tests.marks import require

from actonce.mesh.wire import envelopes
from actonce.mesh.wire.messages import Message
from actonce.server.http.api import TABLE
from actonce_crdt import Record, Unknown

TARGETS = all_targets()


def case(target):
    is_slow = target.needs or target.name.startswith("live_")
    return pytest.param(target, id=target.name, marks=[pytest.mark.slow] if is_slow else [])


@pytest.fixture(params=[case(target) for target in TARGETS.values()])
def target(request):
    if request.param.needs:
        require(request.param.needs)
    return request.param


def test_the_seeds_are_accepted(target):
    report = replay(target, target.seeds())
    assert not report.findings, str(report.findings[0])
    assert (report.accepted, report.refused) == (len(target.seeds()), 0)


def test_mutated_inputs_do_no_harm(target):
    report = fuzz(target, inputs=max(100, 5 * target.share), seed=1)
    assert not report.findings, str(report.findings[0])
    assert report.accepted, "no mutation gets past the first check"


def test_every_message_and_entry_type_has_a_sample():
    assert set(get_args(Message)) - set(map(type, MESSAGES)) == set(), "add it to tests/fuzz/samples.py"
    assert set(get_args(Record)) - set(map(type, ENTRIES)) == {Unknown}, "add it to tests/fuzz/samples.py"


def test_every_route_has_a_seed():
    seeded = [TABLE.find(method, path) for method, path, *_ in REQUESTS]
    missing = [route.line for route in TABLE.routes if route.answers and route not in seeded]
    assert missing == [], "add it to tests/fuzz/targets/routes.py"


def test_a_planted_bug_in_a_parser_is_found(bug_patch):
    class Narrow(Exception):
        """In place of the errors that `open_envelope` turns into its own."""

    bug_patch.setattr(envelopes, "ValueError", Narrow, raising=False)
    findings = fuzz(TARGETS["envelope"], inputs=200, seed=1).findings
    assert findings
    finding = findings[0]
    assert finding.kind == "crash"
    assert "open_envelope" in finding.detail
    again = fuzz(TARGETS["envelope"], inputs=200, seed=1, first_batch=finding.batch)
    assert again.findings[0].input == finding.input


def planted(feed):
    return Target(name="planted", feed=feed, seeds=lambda: [b"input"])


def test_a_hang_is_found():
    def spin(data):
        while True:
            pass

    assert [finding.kind for finding in fuzz(planted(spin), inputs=1, seed=1, hang_cpu_s=0.05).findings] == ["hang"]


def test_a_large_allocation_is_found(monkeypatch):
    peaks = iter([0, 0, 2 * runner.PEAK_GROWTH_BYTES_MAX])  # the real peak of a test process depends on earlier tests
    monkeypatch.setattr(runner, "_peak_bytes", lambda: next(peaks))
    report = fuzz(planted(len), inputs=2, seed=1)
    assert (report.accepted, [finding.kind for finding in report.findings]) == (1, ["memory"])


@pytest.mark.slow
@pytest.mark.usefixtures("frozen_heap")
def test_a_leak_is_found():
    kept = []
    leaking = planted(lambda data: kept.append([data]))
    assert [finding.kind for finding in fuzz(leaking, inputs=6 * BATCH, seed=1).findings] == ["leak"]
    assert fuzz(replace(leaking, feed=len), inputs=6 * BATCH, seed=1).findings == []
