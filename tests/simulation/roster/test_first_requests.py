"""A replica that has just started finds its first majority before it judges a request."""

import pytest
from tests.runtime.harness import run
from tests.simulation.roster.shops import Shop

from actonce.core.errors import NotSettled
from actonce.tasks.intake.inbox import Submitted
from actonce.tasks.readiness import Terms
from actonce.tasks.replication.confirmed import Confirmations
from actonce.tasks.replication.minority import Minority
from actonce_crdt import pack_value

CONVERSATIONS = pytest.mark.parametrize("conversation", ["", "ada"], ids=["task", "turn"])


def order_once_caught_up(shop, name, conversation):
    """Start a replica, and give it an order as soon as it has caught up. Return the list that gets the answer."""
    engine = shop.start(name)
    answers = []
    terms = Terms(conversation=conversation)
    engine.when_settled(lambda: engine.intake.submit("pay", pack_value(name), name, answers.append, terms))
    return answers


async def joins_through_one_peer(conversation):
    shop = Shop("abcd")
    shop.names = "abc"
    for name in "abc":
        shop.nodes[name].join = ("a", "b", "c")
    await shop.open("expect")
    shop.nodes["d"].join = ("c",)
    for voter in "ab":  # the links to these take longer to come up
        shop.cut("d", voter)
    answers = order_once_caught_up(shop, "d", conversation)
    await shop.sure(lambda: shop.engine("d").membership.settled_durably)
    await shop.lapse(0.2)
    shop.heal()
    return shop, "d", answers


async def founds_the_mesh(conversation):
    shop = Shop("abc")
    for node in shop.nodes.values():
        node.bootstrap_expect = 3
    shop.start("b")
    shop.start("c")
    return shop, "a", order_once_caught_up(shop, "a", conversation)


async def restarts_alone(conversation):
    """The last replica to stop knows everything, so it catches up without any peer."""
    shop = await Shop("abc").open("expect")
    for name in "cba":
        await shop.leave(name)
    answers = order_once_caught_up(shop, "a", conversation)
    await shop.sure(lambda: shop.engine("a").membership.settled_durably)
    return shop, "a", answers


async def restarts_first(conversation):
    shop, name, answers = await restarts_alone(conversation)
    await shop.lapse(0.2)
    shop.start("b")
    shop.start("c")
    return shop, name, answers


async def first_order_is_paid(start, conversation):
    shop, name, answers = await start(conversation)
    await shop.sure(lambda: answers, 5)
    assert isinstance(answers[0], Submitted)
    await shop.lapse(3)
    assert shop.payments() == {name: 1}


async def lone_replica_refuses(conversation):
    shop, _, answers = await restarts_alone(conversation)
    await shop.sure(lambda: answers, shop.engine("a").electorate.lease_s + 0.2)
    assert isinstance(answers[0], NotSettled)
    assert not shop.payments()


@CONVERSATIONS
@pytest.mark.parametrize("start", [joins_through_one_peer, founds_the_mesh, restarts_first])
def test_the_first_request_waits_for_the_voters(start, conversation):
    run(first_order_is_paid, start, conversation)


@CONVERSATIONS
def test_a_replica_that_finds_no_majority_refuses_after_a_lease(conversation):
    run(lone_replica_refuses, conversation)


@pytest.mark.parametrize(
    ("start", "conversation"), [(joins_through_one_peer, ""), (founds_the_mesh, "ada"), (restarts_first, "ada")]
)
def test_a_replica_that_judges_at_once_is_caught(bug_patch, start, conversation):
    bug_patch.setattr(Minority, "is_starting", lambda self: False)
    with pytest.raises(AssertionError, match="isinstance"):
        run(first_order_is_paid, start, conversation)


def test_a_replica_that_confirms_while_it_starts_is_caught(bug_patch):
    async def scenario():
        shop, _, _ = await restarts_alone("")
        confirmed = []
        shop.engine("a").confirmations.when_all_known(lambda: confirmed.append(True), round_trip=False)
        await shop.lapse(0.5)
        assert shop.engine("a").minority.is_cut_off("majority") or not confirmed

    run(scenario)
    bug_patch.setattr(Confirmations, "may_write", lambda self: self.now() < self._membership.act_until())
    with pytest.raises(AssertionError):
        run(scenario)
