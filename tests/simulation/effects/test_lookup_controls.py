"""A lookup resolves a doubt only if it misses a made-up key, and finds a recent post."""

from functools import partial

import pytest
from tests.agents import new_agent
from tests.simulation.effects.bank import TIMEOUT_S, Bank, end_of, pay_timed, reasons, status

from actonce import Effect, idempotency_key
from actonce.core.settings import EAGER_ARCHIVE
from actonce.features.effects import api
from actonce.features.effects.lookup_controls import KnownPosts
from actonce.testing import Harness

each_way = pytest.mark.parametrize("via", ["post", "effect"])
LOST = ConnectionResetError()
PAID = (0, None)


async def wrong_address(key):
    return None


def second_payment(bot):
    bot.submit("pay", 5, key=1)
    bot.skip("1m")
    task = bot.submit("pay", 500, key=2)
    bot.skip("1h")
    return task


@each_way
def test_a_list_of_other_posts_is_no_receipt_and_a_corrected_lookup_resolves_the_doubt(via):
    bank = Bank(PAID, (None, LOST))
    with bank.harness(via, lookup=lambda key: bank.booked, lag=0) as bot:
        task = second_payment(bot)
        assert (end_of(task), len(bank.booked)) == ("waits", 1)
        assert "finds a key that was never sent" in reasons(bot)
        bot._sinks["bank"]._lookup = bank.find
        bot.deploy(bank.shop(via, lookup=bank.find, lag=0))
        assert (task.result(within="10m"), len(bank.booked)) == ("paid", 2)


def test_a_receipt_without_its_control_is_caught(bug_patch):
    bug_patch.setattr(api.Post, "_look_up", lambda post, body: post._pool.lookup(post._sent_key, body))
    bank = Bank(PAID, (None, LOST))
    with bank.harness("post", lookup=lambda key: bank.booked, lag=0) as bot:
        assert (second_payment(bot).state, len(bank.booked)) == ("done", 1)


@each_way
@pytest.mark.parametrize(("on_doubt", "lag"), [("pause", 0), ("pause", None), ("skip", 0)])
def test_a_lookup_that_misses_everything_does_not_pay_twice(via, on_doubt, lag):
    bank = Bank(PAID, (0, LOST))
    with bank.harness(via, lookup=wrong_address, lag=lag, on_doubt=on_doubt) as bot:
        second_payment(bot)
        assert len(bank.booked) == 2
        assert on_doubt == "skip" or "does not find a recent request" in reasons(bot)


@each_way
def test_the_control_outlasts_a_crash_the_archive_and_the_retention(via, monkeypatch):
    bank = Bank(PAID, (0, LOST))
    agent = bank.shop(via, lookup=wrong_address, lag=0)
    with Harness(agent, sinks=agent.sinks, settings=EAGER_ARCHIVE) as bot:
        bot.submit("pay", 5, key=1)
        bot.skip("10m")
        assert "pay/1" not in bot._replica.engine.ledger.state.tasks
        bot.crash()
        task = bot.submit("pay", 500, key=2)
        bot.skip("10m")
        bot.crash()
        monkeypatch.setattr(KnownPosts, "_newest_first", lambda *_: [])  # the first payment has expired
        bot.skip("1h")
        assert (end_of(task), len(bank.booked)) == ("waits", 2)


def test_an_absence_without_its_control_is_caught(bug_patch):
    bug_patch.setattr(KnownPosts, "before", lambda *_, **__: None)
    bank = Bank(PAID, (0, LOST))
    with bank.harness("post", lookup=wrong_address, lag=0) as bot:
        second_payment(bot)
    assert len(bank.booked) == 3


def test_the_lookup_of_a_cancelled_task_is_controlled_too():
    bank = Bank(PAID, (0, LOST))
    with bank.harness("post", lookup=wrong_address, lag=0) as bot:
        task = second_payment(bot)
        task.cancel()
        bot.skip("1h")
        assert len(list(bot._replica.engine.doubts.open())) == 1


def test_no_lookup_is_made_without_a_doubt():
    bank, asked = Bank(), []
    with bank.harness("post", lookup=asked.append) as bot:
        assert (second_payment(bot).result(), asked) == ("paid", [])


# Correct programs that the controls must not stop. Each has made payments before, and then loses a request.


def by_order_number(bank, key):
    order = int(key.split("/")[2])
    return any(int(booked.split("/")[2]) == order for booked in bank.booked) and "paid"


def by_prefix(bank, key):
    return [booked for booked in bank.booked if booked.startswith(key)] and "paid"


def by_key(bank, key):
    return key in bank.booked and "paid"


@each_way
@pytest.mark.parametrize("booked_in_s", [0, None])
@pytest.mark.parametrize(
    ("lookup", "earlier", "gap", "forgotten"),
    [
        pytest.param(by_key, 0, "1m", 0, id="the first payment"),
        pytest.param(by_key, 2, "1m", 0, id="by key"),
        pytest.param(by_prefix, 2, "1m", 0, id="by prefix"),
        pytest.param(by_order_number, 2, "1m", 0, id="by the order's number"),
        pytest.param(by_key, 2, "1m", 1, id="the latest was deleted"),
        pytest.param(by_key, 2, "2d", 2, id="old ones are forgotten"),
    ],
)
def test_a_correct_lookup_resolves_the_doubt(via, booked_in_s, lookup, earlier, gap, forgotten):
    bank = Bank(*[PAID] * earlier, (booked_in_s, LOST))

    async def find(key):
        return lookup(bank, key)

    with bank.harness(via, lookup=find, lag=0) as bot:
        for order in range(earlier):
            bot.submit("pay", 5, key=order)
        bot.skip(gap)
        del bank.booked[earlier - forgotten :]
        assert pay_timed(bot, key=9) == ("paid", pytest.approx(0, abs=TIMEOUT_S + 2))
        assert bank.booked.count(f"shop/pay/9/{'#1' if via == 'post' else 'pay#0'}") == 1


@each_way
def test_a_post_that_its_lag_still_hides_is_no_control(via):
    bank = Bank((None, LOST), (290, None))
    with bank.harness(via, lookup=bank.find, lag="5m") as bot:
        bot.submit("pay", 5, key=2, delay="1m", run=False)
        assert pay_timed(bot, key=1) == ("paid", pytest.approx(5 * 60 + TIMEOUT_S, abs=2))
        assert bot.task("pay/2").state == "done"


@pytest.mark.parametrize(
    ("kinds", "names", "end"),
    [("ab", ["pay", "pay"], "paid"), ("aa", ["pay ann", "pay bob"], "paid"), ("aa", ["pay", "pay"], "waits")],
)
def test_lookups_in_separate_accounts_need_separate_kinds_or_names(kinds, names, end):
    banks = [Bank(), Bank((None, LOST))]

    async def transfer(account):
        return await banks[account].transfer(40, idempotency_key())

    async def pay(ctx, account):
        effect = Effect(names[account], lookup=partial(Bank.find, banks[account]), lookup_lag=0, timeout=1)
        return await ctx.effect(effect, transfer, account)

    agent = new_agent("shop")
    for kind in "ab":
        agent.task(kind)(pay)
    with Harness(agent) as bot:
        bot.submit(kinds[0], 0)
        task = bot.submit(kinds[1], 1)
        bot.skip("1m")
        assert end_of(task) == end
        assert end == "paid" or "a name of its own" in reasons(bot)


# A lookup that no post can test yet

PAID_WITH_500 = (0, status(500))
UNPAID_WITH_500 = (None, status(500))


@each_way
@pytest.mark.parametrize(("on_doubt", "lag"), [("pause", 0), ("pause", None), ("skip", 0)])
def test_an_untested_lookup_allows_one_resend_also_across_a_crash(via, on_doubt, lag):
    bank = Bank(*[PAID_WITH_500] * 20)
    with bank.harness(via, lookup=wrong_address, lag=lag, on_doubt=on_doubt) as bot:
        bot.submit("pay", 500)
        bot.skip("1h")
        bot.crash()
        bot.skip("1h")
        assert len(bank.booked) == 2
        assert on_doubt == "skip" or "is untested, since no recent request has succeeded" in reasons(bot)


@each_way
@pytest.mark.parametrize("way_on", ["another payment", "an operator"])
def test_a_correct_untested_lookup_waits_after_two_failures(via, way_on):
    bank = Bank(UNPAID_WITH_500, UNPAID_WITH_500)
    with bank.harness(via, lookup=bank.find, lag=0) as bot:
        task = bot.submit("pay", 500, key=1)
        bot.skip("10m")
        assert (end_of(task), bank.requests) == ("waits", 2)
        if way_on == "another payment":
            bot.submit("pay", 5, key=2)
        else:
            doubts = bot._replica.engine.doubts
            doubts.resolve(next(doubts.open()).key, "resend", lambda answer: None)
        assert task.result(within="10m") == "paid"
        assert sum("pay/1/" in key for key in bank.booked) == 1


@each_way
@pytest.mark.parametrize("is_correct", [True, False])
def test_a_successful_resend_tests_the_lookup(via, is_correct, caplog):
    bank = Bank(UNPAID_WITH_500 if is_correct else PAID_WITH_500)
    with bank.harness(via, lookup=bank.find if is_correct else wrong_address, lag=0) as bot:
        assert pay_timed(bot)[0] == "paid"
    assert ("may have happened twice" in caplog.text) == (len(bank.booked) == 2) == (not is_correct)


@each_way
def test_a_lookup_that_fails_after_the_resend_does_not_fail_the_effect(via):
    bank = Bank(UNPAID_WITH_500)

    async def find(key):
        if bank.booked:
            raise status(503)

    with bank.harness(via, lookup=find, lag=0) as bot:
        assert (pay_timed(bot)[0], len(bank.booked)) == ("paid", 1)


@each_way
@pytest.mark.parametrize(
    ("script", "deduplicates", "options"),
    [
        pytest.param([UNPAID_WITH_500, PAID_WITH_500], False, {}, id="the resend is found"),
        pytest.param([UNPAID_WITH_500, *[(None, status(429))] * 3], False, {"lag": 5}, id="resends are refused"),
        pytest.param([UNPAID_WITH_500] * 4, True, {}, id="the service deduplicates"),
        pytest.param([UNPAID_WITH_500] * 4, False, {"on_doubt": "repeat"}, id="repeats are allowed"),
    ],
)
def test_other_first_payments_need_nobody(via, script, deduplicates, options, caplog):
    bank = Bank(*script, deduplicates=deduplicates)
    with bank.harness(via, lookup=bank.find, **{"lag": 0, **options}) as bot:
        assert (pay_timed(bot)[0], len(bank.booked)) == ("paid", 1)
    assert "twice" not in caplog.text


def test_a_built_in_lookup_needs_no_test():
    bank = Bank(*[UNPAID_WITH_500] * 4)
    agent = bank.shop("post", lookup=bank.find, lag=0)
    agent.sinks["bank"].is_lookup_built_in = True
    with Harness(agent, sinks=agent.sinks) as bot:
        assert (pay_timed(bot)[0], len(bank.booked)) == ("paid", 1)


def test_crashes_do_not_end_the_belief_in_an_untested_lookup():
    bank = Bank(*[(None, None)] * 3)  # these requests never arrive, and their sender dies
    with bank.harness("effect", lookup=bank.find, lag=0) as bot:
        for number in (1, 2, 3):
            bot.crash(f"during effect pay#{number}")
        assert (pay_timed(bot)[0], bank.requests, len(bank.booked)) == ("paid", 4, 1)
