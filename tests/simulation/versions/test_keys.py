"""An idempotency key has the agent's name if its task began under version 8, and keeps its form for the task's life."""

import asyncio
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.cells.chatting import MOVING
from tests.simulation.cells.deployment import AGENT, Deployment

from actonce import CallableSink, SinkUnknown, idempotency_key
from actonce.core.sink import shorten
from actonce.facade.commands import Commands
from actonce.facade.queries import Queries
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import finish
from actonce.features.effects.outbox import Outbox
from actonce.model.run import Run
from actonce.tasks.intake.inbox import Inbox
from actonce.testing import Harness
from actonce_crdt import VERSION

BARE = 7
"""The last version whose tasks send their effects' ids."""
FORMS = pytest.mark.parametrize(("version", "prefix"), [(BARE, ""), (VERSION, f"{AGENT}/")], ids=["old", "new"])


@dataclass
class Warehouse:
    """A service that carries every request out. While it is down, it answers neither requests nor lookups."""

    is_down: bool = False
    loses_requests: bool = False
    """Otherwise it loses only the answers while it is down."""
    requests: list[str] = field(default_factory=list)
    done: list[str] = field(default_factory=list)
    told_to_hook: list[str] = field(default_factory=list)

    async def publish(self, body, key):
        self.requests.append(key)
        if not (self.is_down and self.loses_requests):
            self.done.append(key)
        if self.is_down:
            raise SinkUnknown("no answer")
        return key

    async def find(self, key):
        if self.is_down:
            raise SinkUnknown("no answer")
        return key if key in self.done else None

    def sink(self, *, can_lookup, **options):
        lookup = {"lookup": self.find, "lookup_lag_s": 0} if can_lookup else {}
        return CallableSink(self.publish, publish_timeout_s=1, **lookup, **options)


def make_agent(warehouse, *, can_lookup=True, on_doubt="pause", **options):
    agent = new_agent(AGENT, on_doubt=on_doubt)
    agent.sink("warehouse", warehouse.sink(can_lookup=can_lookup, **options))

    async def pack():
        return await warehouse.publish(None, idempotency_key())

    @agent.task("order")
    async def order(ctx, _):
        await ctx.post("warehouse", "reserve")
        await ctx.effect("pack", pack)
        await ctx.gather(await ctx.spawn("ship", None, key="tea"))

    async def post(ctx, _):
        await ctx.post("warehouse", "ship")

    agent.task("ship")(post)
    agent.task("chat", conversation=lambda person: person)(post)

    @agent.on_failure("chat")
    async def undo(ctx, failure):
        warehouse.told_to_hook += [effect.key for effect in failure.effects]

    return agent


class Shop(Lab):
    """Three replicas whose warehouse is down at first."""

    wait_s = 120

    def __init__(self, version, *, loses_requests=False, **options):
        self.warehouse = Warehouse(is_down=True, loses_requests=loses_requests)
        super().__init__(make_agent(self.warehouse, **options), "abc", version=version)

    async def begin(self, kind):
        """Start a task, and wait until the answer to its first post is lost."""
        await self.form()
        self.submit("a", kind, "ada", "1")
        await self.sure(lambda: bool(self.warehouse.requests))

    async def upgrade(self):
        """Replace each replica, wait for the newest version, and bring the warehouse up."""
        for name in self.names:
            await self.leave(name)
            self.nodes[name].version = VERSION
            self.start(name)
            await self.sure(self.is_formed)
        await self.sure(lambda: all(engine.ledger.mesh_version == VERSION for engine in self.live()))
        self.warehouse.is_down = False

    def doubts(self):
        return finish(Queries(self.engine("a")).doubts(Selection(limit=9), resolved=False)).rows

    def resend(self, effect):
        Commands(self.engine("a")).resolve_doubt(effect, "resend", lambda *_: None)


def test_two_agents_that_share_a_service_both_get_their_orders_through():
    stored = {}

    async def warehouse(body, key):
        return stored.setdefault(key, body)

    async def order(ctx, item):
        return await ctx.post("warehouse", item)

    for shop, item in (("shop-de", "tea"), ("shop-fr", "jam")):
        agent = new_agent(shop)
        agent.sink("warehouse", CallableSink(warehouse, dedupe_window_s=86_400))
        agent.task("order")(order)
        with Harness(agent, sinks=agent.sinks) as bot:
            assert bot.submit("order", item, key=1001).result() == item
    assert stored == {"shop-de/order/1001/#1": "tea", "shop-fr/order/1001/#1": "jam"}


def test_a_retry_takes_the_key_that_the_service_has_got_in_place_of_the_id():
    warehouse = Warehouse()
    agent = make_agent(warehouse)

    @agent.task("reserve", retries=0)
    async def reserve(ctx, _):
        await ctx.post("warehouse", "tea")
        assert len(warehouse.done) == 2

    with Harness(agent, sinks=agent.sinks) as bot:
        task = bot.submit("reserve")
        task.retry(repeat=warehouse.done)
        assert task.state == "done"


async def order_through_a_raise(*, loses_requests=False, short_key=False):
    shop = Shop(BARE, loses_requests=loses_requests, short_key=short_key)
    await shop.begin("order")
    await shop.upgrade()
    assert await shop.quiet(shop.wait_s), shop.story()
    assert (await shop.outcome("order", key="2"))[0]
    sent = shorten if short_key else str
    old = [sent("order/1/#1"), "order/1/pack#0", sent("ship/order/1>tea/#1")]
    new = [sent("kevin/order/2/#1"), "kevin/order/2/pack#0", sent("kevin/ship/order/2>tea/#1")]
    assert shop.warehouse.done == old + new
    assert shop.warehouse.requests == old[:loses_requests] + old + new


@pytest.mark.parametrize(
    "options", [{}, {"loses_requests": True}, {"short_key": True}], ids=["found", "resent", "short"]
)
def test_a_task_and_its_children_keep_their_keys_while_the_mesh_rises(options):
    run(lambda: order_through_a_raise(**options))


def key_follows_the_mesh(patch):
    inherit = Run.inherit

    def with_the_mesh_version(self, state):
        inherit(self, state)
        self.submission = replace(self.submission, version=state.mesh_version)

    patch.setattr(Run, "inherit", with_the_mesh_version)


def child_follows_the_mesh(patch):
    version_of = Inbox._version_of_new_task
    patch.setattr(Inbox, "_version_of_new_task", lambda self, parent: version_of(self, ""))


@pytest.mark.parametrize("bug", [key_follows_the_mesh, child_follows_the_mesh])
def test_a_key_that_changes_with_the_raise_is_caught(bug, bug_patch):
    bug(bug_patch)
    with pytest.raises(AssertionError, match=r"kevin/(ship/)?order/1"):
        run(order_through_a_raise)


async def submit_on_both_sides_of_the_raise():
    """Return what the warehouse has done for a task whose earlier submission turns up while its post is in doubt."""
    shop = Shop(BARE)
    await shop.form()
    for name in "cba":
        await shop.sure(shop.is_formed)
        await shop.leave(name)
        shop.nodes[name].version = VERSION
        shop.start(name)
    while all(engine.ledger.mesh_version == BARE for engine in shop.live()):  # noqa: ASYNC110
        await asyncio.sleep(0.0001)  # the raise takes only milliseconds to spread
    names = {shop.engine(name).ledger.mesh_version: name for name in "cba"}
    shop.isolate(names[BARE])
    shop.submit(names[BARE], "ship", "ada", "1")
    await shop.lapse(1)
    shop.submit(names[VERSION], "ship", "ada", "1")
    await shop.sure(lambda: bool(shop.warehouse.requests))
    shop.heal()
    await shop.sure(lambda: shop.engine(names[VERSION]).ledger.task("ship/1").task.version == 0)
    for name in "abc":
        shop.restart(name)
        await shop.lapse(3)
    shop.warehouse.is_down = False
    assert await shop.quiet(shop.wait_s)
    return shop.warehouse.done


def test_a_post_keeps_its_key_if_its_submission_is_replaced():
    assert run(submit_on_both_sides_of_the_raise) == ["kevin/ship/1/#1"]


def test_a_key_that_follows_the_submission_is_caught(bug_patch):
    bug_patch.setattr(Outbox, "version_of", lambda self, run, key: run.submission.version)
    assert run(submit_on_both_sides_of_the_raise) == ["kevin/ship/1/#1", "ship/1/#1"]


@FORMS
def test_an_operator_sees_the_short_key_that_was_sent_and_resends_it(version, prefix):
    async def scenario():
        shop = Shop(version, can_lookup=False, short_key=True)
        await shop.begin("ship")
        await shop.upgrade()
        await shop.sure(lambda: bool(shop.doubts()))
        key = shorten(f"{prefix}ship/1/#1")
        assert [(row["effect"], row["short_key"]) for row in shop.doubts()] == [("ship/1/#1", key)]
        shop.resend("ship/1/#1")
        assert await shop.quiet(), shop.story()
        assert shop.warehouse.requests == [key, key]

    run(scenario)


@FORMS
def test_the_resend_of_a_skipped_post_has_the_key_of_the_original(version, prefix):
    """The resend is a task of its own, which begins under the newest version."""

    async def scenario():
        shop = Shop(version, can_lookup=False, on_doubt="skip", short_key=True)
        await shop.begin("ship")
        assert await shop.quiet(), shop.story()
        await shop.upgrade()
        shop.warehouse.is_down = True
        shop.resend("ship/1/#1")
        await shop.sure(lambda: bool(shop.doubts()))
        key = shorten(f"{prefix}ship/1/#1")
        assert shop.warehouse.requests == [key, key]
        assert [row["short_key"] for row in shop.doubts()] == [key]

    run(scenario)


@FORMS
def test_the_post_of_a_cancelled_task_is_looked_up_and_told_to_its_hook_by_its_key(version, prefix):
    async def scenario():
        shop = Shop(version)
        await shop.begin("chat")
        shop.cancel("a", "chat/1")
        await shop.sure(lambda: len(shop.knows_outcome("chat/1")) == 3)
        await shop.upgrade()
        await shop.sure(lambda: shop.engine("a").ledger.tasks.effect("chat/1/#1").receipt is not None)
        await shop.sure(lambda: bool(shop.warehouse.told_to_hook))
        assert shop.warehouse.told_to_hook == shop.warehouse.requests == [f"{prefix}chat/1/#1"]

    run(scenario)


@FORMS
def test_a_task_that_a_split_moves_to_a_newer_cell_keeps_its_key(version, prefix):
    async def scenario():
        warehouse = Warehouse(is_down=True, loses_requests=True)
        cells = Deployment(lambda world, feed: make_agent(warehouse))
        home = await cells.add("home", "a", version=version)
        two = await cells.add("two", "d")
        home.submit("a", "chat", MOVING[0], "1")
        await home.sure(lambda: bool(warehouse.requests))
        await cells.split()
        home.kill("a")
        warehouse.is_down = False
        await two.sure(lambda: bool(warehouse.done))
        await asyncio.sleep(1)
        assert warehouse.requests == [f"{prefix}chat/1/#1"] * 2

    run(scenario)
