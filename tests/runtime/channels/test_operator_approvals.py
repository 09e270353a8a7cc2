"""An approval that only an operator gives: what a messenger's user gets, and which answers count."""

import pytest
from tests.runtime.channels.loop_bot import make_bot, matrix, telegram
from tests.runtime.channels.talking import say, texts

from actonce import PayloadInvalid, WrongState
from actonce.testing import Harness, explore

pytestmark = pytest.mark.slow

STAFF_ASKED = "I have asked our staff to approve this."


def open_signal(turn):
    """Return the name of the signal that answers the turn's latest question."""
    return [event["signal"] for event in turn.events() if event["type"] == "operator_approval"][-1]


@pytest.mark.parametrize("declare", [telegram, matrix])
def test_the_user_gets_no_buttons_and_cannot_answer(declare):
    kind = declare.__name__
    with Harness(make_bot(declare, by="operator")[0], strict=True) as bot:
        turn = say(bot, "refund", kind=kind)
        (post,) = bot.posts(kind)
        assert (post["text"], post.get("buttons")) == (STAFF_ASKED, None)
        bot.skip(5)
        say(bot, "yes", kind=kind)
        turn.signal("approval", True)
        assert bot.posts("bank") == []
        turn.signal(open_signal(turn), True)
        assert bot.posts("bank") == [40]
        assert texts(bot, kind) == [STAFF_ASKED, "Refunded.", "Hello."]


def test_an_answer_reaches_no_later_question():
    with Harness(make_bot(by="operator")[0], strict=True) as bot:
        turn = say(bot, "refund refund refund refund")
        first = open_signal(turn)
        turn.signal(first, False)
        with pytest.raises(WrongState, match="is not open"):
            turn.signal(first, True)
        with pytest.raises(PayloadInvalid, match="send true or false"):
            turn.signal(open_signal(turn), "true")
        turn.signal(open_signal(turn), False)
        assert bot.posts("bank") == []
        turn.signal(open_signal(turn), True)
        bot.skip("11m")
        assert texts(bot) == [STAFF_ASKED] * 4 + ["Declined. Declined. Refunded. Nobody approved this call in time."]
        assert bot.posts("bank") == [40]


def test_a_yes_does_not_count_for_a_question_that_a_deploy_has_changed():
    with Harness(make_bot(by="operator")[0]) as bot:
        turn = say(bot, "refund")
        first = open_signal(turn)
        bot.deploy(make_bot(by="operator", euros=50)[0])
        turn.signal(first, True)
        with pytest.raises(WrongState, match="is not open"):
            turn.signal(first, True, key="again")
        assert bot.posts("bank") == []
        turn.signal(open_signal(turn), True)
        assert (bot.posts("bank"), texts(bot)) == ([50], [STAFF_ASKED, "Refunded."])


def test_a_users_open_question_ends_when_a_deploy_asks_an_operator_instead():
    with Harness(make_bot()[0]) as bot:
        turn = say(bot, "refund")
        bot.deploy(make_bot(by="operator")[0])
        assert (turn.state, bot.posts("bank")) == ("failed", [])


def test_a_misspelt_choice_asks_nobody():
    with Harness(make_bot(by="staff")[0]) as bot:
        with pytest.raises(Exception, match='by must be "user" or "operator"'):
            say(bot, "refund").result()
        assert bot.posts("bank") == []


@pytest.mark.parametrize("sample", [4, pytest.param(None, marks=pytest.mark.soak)])
def test_no_fault_repeats_the_refund_or_the_notice(sample):
    def scenario(bot):
        turn = say(bot, "refund")
        turn.signal(open_signal(turn), True)
        bot.skip(10)
        assert (bot.posts("bank"), texts(bot)) == ([40], [STAFF_ASKED, "Refunded."])

    agent, channel = make_bot(by="operator")
    # As on Slack, a lookup with a declared lag keeps a post in doubt from being repeated.
    channel.sink.can_lookup = True
    channel.sink.lookup_lag_s = 0.0
    explore(agent, scenario, sample=sample)
