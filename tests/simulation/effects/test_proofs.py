"""What proves that a side effect has not happened: an error, an empty lookup, or a stored refusal."""

import pytest
from tests.agents import new_agent
from tests.simulation.effects.bank import TIMEOUT_S, Bank, end_of, pay_timed, reasons, status

from actonce import ConfigError, Effect, SinkRefused
from actonce.core import sink
from actonce.features.effects import api, pausing
from actonce.features.effects.doubts import error_of
from actonce.testing import Harness

each_way = pytest.mark.parametrize("via", ["post", "effect"])
LOST = ConnectionResetError()
SECOND_REQUEST_FAILS = [ConnectionRefusedError(), status(429), status(402)]


# Errors


@pytest.mark.parametrize("error", SECOND_REQUEST_FAILS)
def test_an_error_of_a_bare_effect_proves_nothing_and_the_doubt_names_the_cure(error):
    bank = Bank((0, error))
    with bank.harness("effect") as bot:
        task = bot.submit("pay", 40)
        bot.skip("1h")
        assert (end_of(task), len(bank.booked)) == ("waits", 1)
        assert "declare atomic=True" in reasons(bot)


@pytest.mark.parametrize("error", SECOND_REQUEST_FAILS)
def test_under_skip_such_an_error_is_not_taken_for_a_refusal_by_a_retry(error):
    calls = []

    async def checkout():
        calls.append("charged")
        raise error

    agent = new_agent("shop", on_doubt="skip")
    agent.task("buy", retries=1)(lambda ctx, _: ctx.effect("checkout", checkout))
    with Harness(agent) as bot:
        task = bot.submit("buy")
        if task.state == "failed":
            task.retry()
        assert calls == ["charged"]


def test_atomic_false_wins_over_deduplication():
    bank = Bank((0, status(402)), deduplicates=True)
    with bank.harness("effect", atomic=False) as bot:
        assert (bot.submit("pay", 40).result(within="1m"), len(bank.booked)) == ("paid", 1)


def test_atomic_must_be_a_bool():
    with pytest.raises(ConfigError, match="True or False"):
        Effect("pay", atomic="no")


@each_way
def test_a_408_is_in_doubt(via):
    bank = Bank((0, status(408)))
    with bank.harness(via, atomic=True) as bot:
        task = bot.submit("pay", 40)
        bot.skip("1h")
        assert (end_of(task), len(bank.booked)) == ("waits", 1)


# The lag of a lookup


def pay_at_a_slow_bank(via, on_doubt="pause"):
    bank = Bank((100, LOST))
    with bank.harness(via, lookup=bank.find, on_doubt=on_doubt) as bot:
        task = bot.submit("pay", 40)
        bot.skip("3m")
        return end_of(task), len(bank.booked)


@each_way
@pytest.mark.parametrize("on_doubt", ["pause", "skip"])
def test_a_slow_service_is_paid_once(via, on_doubt):
    assert pay_at_a_slow_bank(via, on_doubt) == ("paid", 1)


def test_a_lookup_that_is_trusted_at_once_is_caught(bug_patch):
    bug_patch.setattr(sink, "ASSUMED_LOOKUP_LAG_S", 0.0)
    assert pay_at_a_slow_bank("post") == ("paid", 2)


@each_way
def test_a_lost_request_is_sent_after_15_minutes_and_the_doubt_names_the_cure(via, caplog):
    bank = Bank((None, LOST))
    with bank.harness(via, lookup=bank.find) as bot:
        assert pay_timed(bot, key=7) == ("paid", pytest.approx(15 * 60 + TIMEOUT_S, abs=1))
        reason = error_of(bot._replica.engine.ledger, bank.booked[0].removeprefix("shop/"))
    assert len(bank.booked) == 1
    assert "ConnectionResetError" in reason
    assert reason.count("declare lookup_lag") == caplog.text.count("declare lookup_lag") == 1


def pay_while_throttled(via):
    """The client has repeated a request whose answer was lost, and reports only the 429 of its repeat."""
    bank = Bank((25, status(429)), *[(None, status(429))] * 50, deduplicates=True)
    with bank.harness(via, lookup=bank.find, lag="2m") as bot:
        task = bot.submit("pay", 40)
        bot.skip("3m")
        return end_of(task), len(bank.booked)


@each_way
def test_a_declared_lag_must_pass_before_a_429_counts(via):
    assert pay_while_throttled(via) == ("paid", 1)


def test_a_429_that_counts_at_once_is_caught(bug_patch):
    bug_patch.setattr(api, "declared_lookup_lag_s", lambda sink: None)
    assert pay_while_throttled("effect") == ("not paid", 1)


# Stored refusals


def pay_with_a_lost_decline(via):
    bank = Bank((None, LOST), *[(None, status(402, idempotent_replayed="true"))] * 50, deduplicates=True)
    with bank.harness(via) as bot:
        task = bot.submit("pay", 40)
        bot.skip("1m")
        return end_of(task), bank.requests, reasons(bot)


@each_way
def test_a_stored_refusal_resolves_the_doubt(via):
    assert pay_with_a_lost_decline(via) == ("not paid", 2, "")


def test_a_stored_refusal_that_is_ignored_is_caught(bug_patch):
    bug_patch.setattr(pausing, "_is_stored", lambda refusal: False)
    assert pay_with_a_lost_decline("effect")[0] == "waits"


@each_way
@pytest.mark.parametrize("error", [status(401), status(500, idempotent_replayed="true")])
def test_no_other_answer_to_a_resend_does(via, error):
    bank = Bank((0, LOST), *[(None, error)] * 50, deduplicates=True)
    with bank.harness(via) as bot:
        task = bot.submit("pay", 40)
        bot.skip("10m")
        assert end_of(task) == "waits"


# Correct programs that these rules must not hold up


async def has_no_search(key):
    raise status(400)


@each_way
@pytest.mark.parametrize(
    ("script", "deduplicates", "options", "result"),
    [
        pytest.param([(None, ConnectionRefusedError())], False, {"atomic": True}, "paid", id="one request, no route"),
        pytest.param([(None, status(429))], False, {"atomic": True}, "paid", id="one request, throttled"),
        pytest.param([(None, status(402))], False, {"atomic": True}, "not paid", id="one request, declined"),
        pytest.param([(None, SinkRefused("busy"))], False, {}, "paid", id="its own refusal"),
        pytest.param([(None, status(429))], False, {"lookup": True}, "paid", id="a lookup, throttled"),
        pytest.param([(None, status(402))], False, {"lookup": True, "lag": "1h"}, "not paid", id="a lag, declined"),
        pytest.param([(0, LOST)], False, {"lookup": True}, "paid", id="found at once"),
        pytest.param([(None, LOST)], False, {"lookup": True, "lag": 0}, "paid", id="no lag"),
        pytest.param([(None, LOST)], False, {"lookup": True, "on_doubt": "repeat"}, "paid", id="nobody should wait"),
        pytest.param([(None, LOST)], True, {"lookup": True}, "paid", id="deduplicated"),
        pytest.param([(0, status(408))], True, {}, "paid", id="deduplicated, 408"),
        pytest.param([(0, LOST)], True, {"lookup": has_no_search}, "paid", id="deduplicated, no search"),
        pytest.param([(None, status(429))], True, {"lookup": True, "lag": "1h"}, "paid", id="deduplicated, a lag"),
    ],
)
def test_a_correct_program_ends_within_seconds(via, script, deduplicates, options, result):
    bank = Bank(*script, deduplicates=deduplicates)
    if options.get("lookup") is True:
        options = options | {"lookup": bank.find}
    with bank.harness(via, **options) as bot:
        assert pay_timed(bot) == (result, pytest.approx(0, abs=TIMEOUT_S + 5))
    assert len(bank.booked) == int(result == "paid")
