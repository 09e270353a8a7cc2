"""What can go wrong between a proposal and its publication, one scenario for each trap."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, broken, run

from actonce import CallableSink, NonRetryable
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.features.memory.service import Memory
from actonce.features.memory.store import MemoryStore
from actonce.mesh.late_edits import LateEdits
from actonce.mesh.wire.messages import Push
from actonce.tasks.replication import commits
from actonce.tasks.replication.commits import Commits
from actonce_crdt import Done, Proposal, Receipt, unpack_value


class Shop(Lab):
    """Three voters. Tasks run on "a" while it is there, and call the function that their payload names."""

    def __init__(self, *functions, names="abc", **options):
        self.calls, self.hooks = [], []
        agent = new_agent("shop", guard="majority")
        by_name = {function.__name__: function for function in functions}

        async def handle(ctx, name):
            self.calls.append(name)
            result = by_name[name](ctx)
            return await result if asyncio.iscoroutine(result) else result

        async def hook(ctx, failure):
            self.hooks.append(failure.cause)

        async def unite(ctx, conflict):
            return sorted({item for one in conflict.values for item in one.value})

        async def publish(body, key):
            return "sent"

        agent.sink("out", CallableSink(publish))
        agent.task("job")(handle)
        agent.task("turn")(handle)
        agent.task("free", guard="available")(handle)
        agent.on_failure("job")(hook)
        agent.merge("merged")(unite)
        super().__init__(agent, names, **options)
        self.one_host = False
        self._keys = map(str, range(100_000))

    async def open(self):
        await self.form()
        size = len(self.names)
        await self.sure(
            lambda: all(e.electorate.votes and len(e.electorate.version.voters) == size for e in self.live())
        )
        return self

    def begin(self, function, kind="job", on="a", **terms):
        key = next(key for key in self._keys if self.engine(on).claims.owns(f"{kind}/{key}", kind))
        self.submit(on, kind, function.__name__, key, **terms)
        return f"{kind}/{key}"

    async def result(self, task, on="a"):
        await self.sure(lambda: self.engine(on).ledger.task(task).done is not None, 20)
        return unpack_value(self.engine(on).ledger.task(task).done.result)

    async def call(self, function, kind="job", on="a"):
        return await self.result(self.begin(function, kind, on), on)

    async def stall(self, function):
        """Run a task up to its first proposal. Returns the task, and a function that lets its commit go on."""
        barrier, held = self.engine("a").barrier, []
        barrier.when_committed = lambda *args, **_: held.append(args)
        task = self.begin(function)
        await self.sure(lambda: held)
        del barrier.when_committed
        await self.lapse(0.1)
        return task, lambda: barrier.when_committed(*held[0])

    async def cut_at(self, entry_type, function):
        """Run a task, and cut "a" off as it writes the first entry of a type."""
        once = [None]

        def cut(record):
            if type(record) is entry_type and once:
                once.clear()
                self.isolate("a")

        self.engine("a").ledger.written.subscribe(cut)
        task = self.begin(function)
        await self.sure(lambda: not once)
        return task

    async def settle(self):
        self.heal()
        assert await self.whole()
        assert await self.quiet(), self.story()


def write(ctx):
    ctx.memory.list("list").append("guarded")
    ctx.memory.map("map")["guarded"] = 1
    ctx.memory.counter("count").add(1)
    ctx.memory.text("text").append("é😀")
    ctx.memory.text("other").append("x")
    return "written"


def write_later(ctx):
    ctx.memory.list("list").append("later")
    ctx.memory.map("map")["later"] = 1
    ctx.memory.counter("count").add(10)


def read(ctx):
    memory = ctx.memory
    return [list(memory.list("list")), list(memory.map("map")), memory.counter("count").value, str(memory.text("text"))]


def take(ctx):
    found = read(ctx)
    for collection in (
        ctx.memory.list("list"),
        ctx.memory.map("map"),
        ctx.memory.counter("count"),
        ctx.memory.text("text"),
    ):
        collection.clear()
    return found


WRITTEN = [["guarded"], ["guarded"], 1, "é😀"]
EMPTY = [[], [], 0, ""]


async def a_deletion_spares_what_is_only_proposed():
    shop = await Shop(write, write_later, take, read).open()
    task, proceed = await shop.stall(write)
    await shop.call(write_later, "free")
    assert await shop.call(take, on="b") == [["later"], ["later"], 10, ""]
    proceed()
    await shop.result(task)
    assert await shop.call(read) == WRITTEN


async def additions_pass_each_other():
    shop = await Shop(write, write_later, read).open()
    task, proceed = await shop.stall(write)
    await shop.call(write_later)
    assert (await shop.call(read))[2] == 10
    proceed()
    await shop.result(task)
    assert (await shop.call(read))[2] == 11


async def a_merge_gets_the_value_that_was_only_proposed():
    def add(ctx):
        ctx.memory["merged"] = [*ctx.memory.get("merged", []), len(shop.calls)]

    def merged(ctx):
        return ctx.memory["merged"]

    shop = await Shop(add, merged).open()
    _, proceed = await shop.stall(add)
    await shop.call(add)
    await shop.call(add)
    await shop.lapse(1.5)
    proceed()
    await shop.lapse(2)
    assert await shop.call(merged) == [1, 2, 3]


async def a_late_copy_brings_nothing_back():
    shop = await Shop(write, take, read).open()
    task = await shop.cut_at(Done, write)
    assert await shop.result(task, "b") == "written"
    assert await shop.call(take, on="b") == WRITTEN
    await shop.settle()
    assert await shop.call(read) == EMPTY
    assert shop.calls.count("write") == 1
    await shop.settle()
    assert not broken(shop)


async def an_abandoned_proposal_leaves_no_trace_in_later_writes():
    shop = await Shop(write, take, read).open()
    await shop.result(await shop.cut_at(Proposal, write), "b")
    assert await shop.call(take, on="b") == WRITTEN
    await shop.settle()
    await shop.call(write)
    assert await shop.call(read, on="c") == WRITTEN


async def a_crowd_leaves_few_totals_and_text_clients():
    shop = await Shop(write, write_later, read).open()
    for function in [write_later] * 40 + [write] * 10:
        shop.begin(function)
    await shop.settle()
    assert (await shop.call(read, on="b"))[2:] == [410, "é😀" * 10]
    assert len(shop.engine("b").memory.store.tally("count").words) <= commits.COUNTING_MAX
    assert len(shop.engine("b").texts.document.state_vector()) == 1


async def a_successor_publishes_a_large_outcome_with_its_blobs():
    def large(ctx):
        for number in range(40):
            ctx.memory.list("list").append(f"{number:02}" * (50_000 if number < 3 else 5_000))

    def size(ctx):
        return sum(map(len, ctx.memory.list("list")))

    shop = await Shop(large, size, settings=EAGER_ARCHIVE).open()
    task, _ = await shop.stall(large)
    ledger = shop.engine("b").ledger
    assert len(ledger.state.blobs) == 3
    shop.kill("a")
    await shop.result(task, "b")
    assert await shop.call(size, on="b") == 670_000
    assert shop.calls == ["large", "size"]
    await shop.sure(lambda: not ledger.state.knows(task))
    assert Proposal not in map(type, ledger.residency.records(task))


async def a_successor_starts_the_child_that_was_proposed():
    async def parent(ctx):
        await ctx.spawn("job", "write", cancel_with_parent=False)

    shop = await Shop(parent, write).open()
    task, _ = await shop.stall(parent)
    shop.kill("a")
    shop.cancel("b", task)
    assert await shop.result(f"job/{task}>#1", "b") == "written"


async def a_cancellation_behind_a_proposed_success_is_told_so():
    shop = await Shop(write).open()
    task, proceed = await shop.stall(write)
    answers = []
    shop.engine("b").cancelling.cancel(task, answers.append)
    await shop.lapse(0.2)
    proceed()
    await shop.settle()
    assert (answers, await shop.result(task), shop.hooks) == (["done"], "written", [])


async def a_cut_off_holder_cancels_nothing_by_itself():
    async def slow(ctx):
        await asyncio.sleep(1)
        return "finished"

    shop = await Shop(slow).open()
    task = shop.begin(slow)
    await shop.sure(lambda: shop.calls)
    shop.isolate("a")
    shop.cancel("a", task)
    assert await shop.result(task, "b") == "finished"
    assert shop.knows_outcome(task).count("a") == 0
    await shop.settle()
    assert shop.hooks == []


async def a_retry_crosses_the_second_publication_of_a_failure():
    def flaky(ctx):
        if len(shop.calls) == 1:
            raise NonRetryable("no")
        return "yes"

    shop = await Shop(flaky).open()
    task = await shop.cut_at(Done, flaky)
    shop.engine("a").commands.retry(task, lambda answer: None)
    await shop.result(task, "b")
    await shop.sure(lambda: shop.hooks)
    await shop.settle()
    assert (await shop.result(task), shop.hooks) == ("yes", ["error"])


async def an_inherited_edit_waits_for_the_edit_that_it_builds_on():
    shop = await Shop(write, read).open()
    texts = shop.engine("a").texts
    shop.engine("a").gossip.text_sync.answer = lambda *_: None
    texts.document.edit("text", "", 0, ["unshared "])
    task, _ = await shop.stall(write)
    shop.isolate("a")
    await shop.lapse(5)
    assert shop.knows_outcome(task) == []
    del shop.engine("a").gossip.text_sync.answer
    await shop.settle()
    assert (await shop.call(read, on="b"))[3] == "unshared é😀"


async def a_person_can_give_up_an_edit_whose_base_is_lost():
    shop = await Shop(write, read).open()
    shop.engine("a").gossip.text_sync.answer = lambda *_: None
    shop.engine("a").texts.document.edit("text", "", 0, ["lost "])
    task, _ = await shop.stall(write)
    shop.kill("a")
    shop.cancel("b", task)
    assert await shop.result(task, "b") == "written"
    assert await shop.call(read, on="b") == [*WRITTEN[:3], ""]


async def a_late_receipt_does_not_change_a_replay():
    async def send(ctx):
        receipts.append(await ctx.post("out", "hello"))
        await ctx.wait_for("go")

    receipts = []
    shop = await Shop(send, settings=replace(LAN, unload_after_s=0.2, silent_sender_wait_s=0.2)).open()
    task = await shop.cut_at(Receipt, send)
    await shop.sure(lambda: shop.engine("b").ledger.task(task).suspended)
    shop.heal()
    await shop.sure(shop.converged)
    shop.signal("b", task, "go")
    await shop.result(task)
    assert receipts == ["sent", None, None]


async def a_message_stays_that_only_a_cut_off_turn_has_consumed():
    async def ask(ctx):
        return await ctx.next_message()

    shop = await Shop(ask, write).open()
    first = shop.begin(ask, "turn", conversation="ada")
    await shop.lapse(0.3)
    holder = shop.state(first).claim.author
    other = min(set(shop.names) - {holder})
    shop.engine(holder).steps.recorded.subscribe(lambda *_: shop.isolate(holder))
    second = shop.begin(write, "turn", conversation="ada")
    await shop.sure(lambda: shop.network.cuts)
    shop.cancel(other, first)
    assert await shop.result(second, other) == "written"
    assert holder not in shop.knows_outcome(second)


async def parallel_schedules_keep_their_limit():
    async def remind(ctx):
        calls = [ctx.schedule(name, "turn", "write", every="1d", key=name) for name in "xyz"]
        await asyncio.gather(*calls, return_exceptions=True)
        return len(await ctx.schedules())

    shop = await Shop(remind, settings=replace(LAN, conversation_schedules_max=2)).open()
    assert await shop.result(shop.begin(remind, "turn", conversation="ada")) == 2


async def an_outcome_that_arrives_alone_brings_its_edit():
    shop = await Shop(write, read).open()
    shop.engine("a").texts.message = Push  # as in anti-entropy
    await shop.result(shop.begin(write), "b")
    shop.kill("a")
    assert await shop.call(read, on="b") == WRITTEN


@pytest.mark.parametrize(
    "scenario",
    [
        a_deletion_spares_what_is_only_proposed,
        additions_pass_each_other,
        a_merge_gets_the_value_that_was_only_proposed,
        a_late_copy_brings_nothing_back,
        an_abandoned_proposal_leaves_no_trace_in_later_writes,
        a_crowd_leaves_few_totals_and_text_clients,
        a_successor_publishes_a_large_outcome_with_its_blobs,
        a_successor_starts_the_child_that_was_proposed,
        a_cancellation_behind_a_proposed_success_is_told_so,
        a_cut_off_holder_cancels_nothing_by_itself,
        a_retry_crosses_the_second_publication_of_a_failure,
        an_inherited_edit_waits_for_the_edit_that_it_builds_on,
        a_person_can_give_up_an_edit_whose_base_is_lost,
        pytest.param(a_late_receipt_does_not_change_a_replay, marks=pytest.mark.modes(on_doubt="skip")),
        a_message_stays_that_only_a_cut_off_turn_has_consumed,
        parallel_schedules_keep_their_limit,
        an_outcome_that_arrives_alone_brings_its_edit,
    ],
)
def test_commits(scenario):
    run(scenario)


@pytest.mark.parametrize(
    ("scenario", "owner", "name", "bug"),
    [
        (a_deletion_spares_what_is_only_proposed, Memory, "_spare", lambda self, wipe, clear: clear),
        (additions_pass_each_other, Memory, "_free_total", lambda self, name, journal: journal),
        (a_merge_gets_the_value_that_was_only_proposed, MemoryStore, "unpublished", lambda self, key: ()),
        (a_late_copy_brings_nothing_back, Commits, "proposes", lambda self, spec: False),
        (a_cut_off_holder_cancels_nothing_by_itself, Commits, "proposes", lambda self, spec: False),
        (a_message_stays_that_only_a_cut_off_turn_has_consumed, Commits, "proposes", lambda self, spec: False),
        (an_outcome_that_arrives_alone_brings_its_edit, LateEdits, "edit_read", lambda self, cell: None),
        (a_crowd_leaves_few_totals_and_text_clients, commits, "_limits", lambda writes: {}),
    ],
)
def test_a_planted_bug_is_caught(scenario, owner, name, bug, bug_patch):
    bug_patch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        run(scenario)


def test_a_rewrite_that_two_replicas_publish_counts_once():
    def log(ctx):
        notes = ctx.memory.text("notes")
        notes.set(f"{notes}\npaid".replace("40", "50") if str(notes) else "fee 40")

    async def scenario():
        shop = await Shop(log).open()
        await shop.call(log)
        await shop.result(await shop.cut_at(Done, log), on="b")
        await shop.settle()
        assert [engine.texts.read("notes").text for engine in shop.live()] == ["fee 50\npaid"] * 3
        assert shop.engine("b").texts.clashes("notes") == []

    run(scenario)
