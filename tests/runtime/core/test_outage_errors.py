"""Which errors mean an outage. `tests/integrations/outages/test_outages.py` has those of the SDKs and frameworks."""

import errno
import socket

import httpx
import pytest
from tests.simulation.outages.provider import refusal

from actonce.core.errors import EffectFailed, NonRetryable, SinkRefused, SinkUnknown, StepTimeout, WaitTimeout
from actonce.core.outage_errors import call_verdict, is_answer_lost, may_have_acted, outage_wait_s
from actonce.features.steps.errors import pack_error, rebuild_error
from actonce.server.process.errors import ErrorTable


def raised_from(error, cause):
    error.__cause__ = cause
    return error


def raised_during(error, context):
    error.__context__ = context
    return error


class HostileError(Exception):
    @property
    def status_code(self):
        raise RuntimeError


CASES = {
    "reset": (ConnectionResetError(), 0),
    "timeout": (TimeoutError(), 0),
    "step's timeout": (StepTimeout("late"), 0),
    "unknown host": (socket.gaierror(), 0),
    "no route": (OSError(errno.EHOSTUNREACH, "no route"), 0),
    "connect": (httpx.ConnectError("refused"), 0),
    "read timeout": (httpx.ReadTimeout("late"), 0),
    "broken stream": (httpx.RemoteProtocolError("incomplete chunked read"), 0),
    **{str(status): (refusal(status), 0) for status in (408, 429, 500, 502, 503, 529)},
    "retry-after": (refusal(429, 600), 600),
    "illegible retry-after": (refusal(429, "soon"), 0),
    "wrapped": (raised_from(RuntimeError(), refusal(503, 7)), 7),
    "group": (ExceptionGroup("", [refusal(503, 7), ExceptionGroup("", [refusal(429, 9)]), TimeoutError()]), 9),
    "wrapped group": (raised_from(RuntimeError(), ExceptionGroup("", [TimeoutError()])), 0),
    **{str(status): (refusal(status, 5), None) for status in (400, 401, 403, 404, 409, 422)},
    "bug": (KeyError("choices"), None),
    "missing file": (FileNotFoundError(), None),
    "no credit": (refusal(429, body={"error": {"code": "insufficient_quota"}}), None),
    "bad address": (raised_from(ConnectionError(), httpx.UnsupportedProtocol("no scheme")), None),
    "bug in an except block": (raised_during(KeyError(), refusal()), None),
    "bug in a group": (ExceptionGroup("", [refusal(), KeyError()]), None),
    "non-retryable": (raised_from(NonRetryable(), refusal()), None),
    "failed effect": (raised_from(EffectFailed(), refusal()), None),
    "wait's timeout": (WaitTimeout(), None),
    "failing property": (HostileError(), None),
}


@pytest.mark.parametrize(("error", "wait_s"), CASES.values(), ids=CASES)
def test_an_error_its_record_and_its_copy_from_a_worker_mean_the_same(error, wait_s):
    rebuilt = rebuild_error(pack_error(error), __name__).error
    sent = ErrorTable(home=__name__, is_worker=True).send(error)
    copy = ErrorTable(home=__name__, is_worker=False).receive(sent)
    assert [outage_wait_s(one) for one in (error, rebuilt, copy)] == [wait_s] * 3


class MailError(Exception):
    code = status = 451


CALLS = {
    "no connection": (httpx.ConnectError("refused"), "retry", False),
    "connect timeout": (raised_from(httpx.ConnectTimeout("late"), TimeoutError()), "retry", True),
    "no route, perhaps while reading": (OSError(errno.EHOSTUNREACH, "no route"), "unknown", False),
    "wrapped refusal": (raised_from(ValueError(), refusal(422)), "failed", False),
    "refusal after a cache miss": (raised_during(refusal(422), KeyError()), "failed", False),
    "refusal after a limit": (raised_during(refusal(422), refusal(429)), "failed", False),
    "refusal after a 504": (raised_during(refusal(422), refusal(504)), "unknown", False),
    "no connection after a timeout": (raised_during(ConnectionRefusedError(), TimeoutError()), "unknown", True),
    "no connection from a timeout": (raised_from(httpx.ConnectError(""), httpx.ReadTimeout("")), "unknown", True),
    "bug after a refusal": (raised_during(KeyError(), refusal(404)), "unknown", False),
    "one of several calls": (ExceptionGroup("", [refusal(429)]), "unknown", False),
    "another protocol's code": (MailError(), "unknown", False),
    "declared refusal": (raised_from(SinkRefused("no"), TimeoutError()), "retry", False),
    "declared doubt": (raised_from(SinkUnknown("perhaps"), refusal(422)), "unknown", False),
    "failing property": (HostileError(), "unknown", False),
}


@pytest.mark.parametrize(("error", "verdict", "is_lost"), CALLS.values(), ids=CALLS)
def test_a_call_did_nothing_only_if_its_error_proves_it(error, verdict, is_lost):
    sent = ErrorTable(home=__name__, is_worker=True).send(error)
    copy = ErrorTable(home=__name__, is_worker=False).receive(sent)
    assert [(call_verdict(one), is_answer_lost(one)) for one in (error, copy)] == [(verdict, is_lost)] * 2


def test_only_a_lost_answer_or_a_servers_failure_is_a_sign_of_an_action():
    for cause in (TimeoutError(), refusal(504), ExceptionGroup("", [ConnectionResetError()])):
        assert may_have_acted(raised_during(ValueError(), cause))
    for cause in (KeyError(), refusal(409), refusal(503, 7), ConnectionRefusedError()):
        assert not may_have_acted(raised_during(ValueError(), cause))


def test_an_error_that_is_its_own_cause_is_judged():
    error = KeyError()
    assert outage_wait_s(raised_from(error, error)) is None
