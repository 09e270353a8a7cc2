"""Large values: a blob is replicated before its entry, fetched where it lacks, and collected when nothing needs it."""

import asyncio
from dataclasses import replace
from functools import cache

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.values import planted_blobs

from actonce.core.errors import KeyReused, ValueUnavailable
from actonce.core.settings import INLINE_BYTES_LIMIT, LAN
from actonce.core.values.payloads import pack_payload
from actonce.facade.queries import Queries
from actonce.mesh.blobs import repair
from actonce.model.sources import Item
from actonce.sim.feed import FeedSink
from actonce.sim.run import Scenario, Work, run_seed
from actonce.sinks.sink import CallableSink
from actonce.storage.blobs import collector
from actonce_crdt import BlobRef, pack_value, parse_ref, unpack_value

SIZE = 300_000
UNHURRIED = replace(LAN, tick_s=1.0, heartbeat_s=2.0, contact_window_s=20.0, suspicion_s=20.0, grace_s=10.0)
"""For scenarios that last for several pins."""


@cache
def large(letter, size=SIZE):
    return letter * size


packed = cache(pack_value)


@cache
def digest_of(value):
    return BlobRef.of(pack_value(value)).digest


class Blobby(Lab):
    """A mesh whose agent has large values everywhere."""

    def __init__(self, names="abc", settings=LAN):
        self.posts = []
        self.calls = []
        self.hold = False
        agent = self.agent = new_agent("kevin")

        async def publish(body, key):
            self.posts.append(body)
            return large("r")

        async def think(letter):
            self.calls.append(letter)
            return large(letter)

        agent.sink("room", CallableSink(publish))

        @agent.task("echo", retries=0, timeout=5)
        async def echo(ctx, payload):
            return payload

        @agent.task("sync")
        def sync(ctx, payload):
            return ctx.step("upper", str.upper, payload)

        @agent.task("turn", retries=0)
        async def turn(ctx, payload):
            thought = await ctx.step("think", think, "s")
            receipt = await ctx.post("room", thought + payload)
            while self.hold:  # noqa: ASYNC110
                await anyio.sleep(0.05)
            (child,) = await ctx.gather(await ctx.spawn("sync", payload))
            return [thought, receipt, child]

        @agent.task("write", retries=0)
        def write(ctx, letter):
            ctx.memory["photo"] = large(letter)
            ctx.memory.list("history").append(large("h"))
            return ctx.memory["photo"] == large(letter)

        @agent.task("read", retries=0, placement="local")
        async def read(ctx, payload):
            await ctx.step("think", think, "s")
            ctx.memory.counter("reads").add()
            try:
                return [ctx.memory["photo"], *ctx.memory.list("history")]
            except Exception:
                return "the handler saw the missing blob"

        super().__init__(agent, names, settings)

    def send(self, kind, payload, key="k", name="a"):
        answers = []
        self.engine(name).intake.submit(kind, pack_payload("the payload", payload), key, answers.append)
        return answers

    async def answer(self, *arguments, **keywords):
        answers = self.send(*arguments, **keywords)
        await self.sure(lambda: answers)
        return answers[0]

    def disk(self, name):
        return self.nodes[name].disk.blobs

    def holders(self, value):
        return [name for name in self.nodes if self.disk(name).files.get(digest_of(value)) == packed(value)]

    async def result(self, task, name="a"):
        engine = self.engine(name)
        await self.sure(lambda: engine.ledger.task(task).done)
        stored = engine.ledger.task(task).done.result
        answers = [stored] if parse_ref(stored) is None else []
        if not answers:
            engine.blobs.load(parse_ref(stored), answers.append, patience_s=5.0)
        await self.sure(lambda: answers)
        return unpack_value(answers[0]) if isinstance(answers[0], bytes) else answers[0]

    def views(self):
        return [engine.membership.view.number for engine in self.live()]


TURN_RESULT = [large("s"), large("r"), large("P")]


def test_every_kind_of_value_may_be_large_and_stays_out_of_the_document():
    async def scenario():
        lab = Blobby()
        await lab.form()
        assert (await lab.answer("turn", large("p"))).new
        assert await lab.result("turn/k", "c") == TURN_RESULT
        assert lab.posts == [large("s") + large("p")]
        await lab.sure(lambda: not lab.lacking_blobs())
        assert [len(lab.disk(name).files) for name in "abc"] == [6] * 3  # parent and child share their payload
        assert all(lab.nodes[name].disk.bytes < 20_000 for name in "abc")
        queries = Queries(lab.engine("b"))
        assert queries.explain("turn/k")["payload"] == {"$blob": digest_of(large("p")).hex(), "bytes": SIZE + 5}
        assert queries.status()["blobs"] == {"count": 6, "bytes": 9 * SIZE + 41, "fetching": 0, "missing": 0}

    run(scenario)


def test_a_survivor_replays_large_steps_and_receipts():
    async def scenario():
        lab = Blobby()
        await lab.form()
        lab.hold = True
        await lab.answer("turn", large("p"))
        await lab.sure(lambda: any(one.receipt for one in lab.engine("a").ledger.state.effects.values()))
        await lab.lapse(0.1)
        owner = lab.state("turn/k").claim.claimant[0]
        lab.kill(owner)
        await lab.lapse(0.2)
        lab.hold = False
        assert await lab.result("turn/k", lab.live()[0].me.name) == TURN_RESULT
        assert (lab.calls, len(lab.posts)) == (["s"], 1)

    run(scenario)


def test_sources_take_large_payloads():
    async def scenario():
        lab = Blobby("ab")

        @lab.agent.source
        async def listen(ctx):
            await ctx.submit("echo", large("l"), key="heard")
            await anyio.sleep_forever()

        @lab.agent.poll("1s", kind="echo")
        async def poll(ctx, cursor):
            return ([] if cursor else [Item("polled", large("f"))]), 1

        await lab.form()
        assert await lab.result("echo/heard") == large("l")
        assert await lab.result("echo/polled") == large("f")

    run(scenario)


def test_memory_takes_large_values_and_a_read_fetches_its_blob():
    async def scenario():
        lab = Blobby("ab")
        await lab.form()
        assert await lab.outcome("write", "m") == (True, True)
        assert lab.holders(large("m")) == lab.holders(large("h")) == ["a", "b"]
        await lab.sure(lab.converged)
        lab.disk("b").damage(digest_of(large("m")))
        task = (await lab.answer("read", None, name="b")).task
        assert await lab.result(task, "b") == [large("m"), large("h")]
        assert lab.calls == ["s"]
        assert lab.engine("b").memory.store.tally("reads").value == 1

    run(scenario)


@pytest.mark.slow
def test_a_memory_blob_stays_in_the_archive_and_goes_when_it_is_replaced():
    async def scenario():
        lab = Blobby("a", UNHURRIED)
        await lab.form()
        await lab.outcome("write", "m", key="first")
        await lab.outcome("write", "n", key="second")
        for number in range(600):
            lab.send("echo", number, key=str(number))
        await asyncio.sleep(1400.0)
        assert not lab.engine("a").ledger.state.blobs
        assert [lab.holders(large(letter)) for letter in "mnh"] == [[], ["a"], ["a"]]

    run(scenario)


async def killed_on_acknowledgement():
    """Whether the task is done although the replica that took it dies as it acknowledges."""
    lab = Blobby()
    await lab.form()
    lab.network.bytes_per_s = 500_000
    await lab.answer("echo", large("p"))
    lab.kill("a")
    return await lab.until(lambda: lab.engine("b").ledger.task("echo/k").done is not None, 20.0)


async def killed_after_step():
    """The same for a replica that dies as soon as a peer has read its step."""
    lab = Blobby()
    await lab.form()
    lab.network.bytes_per_s = 500_000
    await lab.answer("turn", "p")
    await lab.sure(lambda: all(engine.ledger.state.steps for engine in lab.live()))
    lab.kill(lab.state("turn/k").claim.claimant[0])
    return await lab.until(lambda: lab.live()[0].ledger.task("turn/k").done is not None, 30.0)


async def slow_transfer(relayed=False):
    """Whether contact stays fresh, and small tasks go on, while a blob crosses a slow network."""
    lab = Blobby()
    await lab.form()
    if relayed:
        lab.cut("a", "b")
        lab.cut("b", "a")
        await lab.lapse(8.0)
        assert not lab.engine("a").gossip.sessions["b"].link.host
    lab.network.bytes_per_s = 60_000
    views = lab.views()
    value = large("p", 1_000_000)
    lab.send("echo", value)
    await lab.lapse(1.0)
    lab.send("echo", "small", key="small")
    small_done = await lab.until(lambda: lab.engine("a").ledger.task("echo/small").done is not None, 1.5)
    stale = []

    def is_everywhere():
        stale.extend(engine for engine in lab.live() if engine.membership.act_until() <= engine.world.now())
        return len(lab.holders(value)) == 3

    return await lab.until(is_everywhere, 60.0) and small_done and not stale and lab.views() == views


async def slow_relay():
    return await slow_transfer(relayed=True)


async def marked_blob(lab, value):
    """Leave an unreferenced blob on all disks, and wait until just before it is collected."""
    for name in lab.nodes:
        lab.disk(name).files[digest_of(value)] = pack_value(value)
    await asyncio.sleep(collector.PASS_EVERY_S + collector.PIN_S - 5.0 - lab.loop.time())
    assert lab.holders(value) == list(lab.nodes)


async def entry_late():
    """Whether b keeps a blob that it was about to collect, after saying that it has it, until the entry arrives."""
    lab = Blobby("ab", UNHURRIED)
    await lab.form()
    await marked_blob(lab, large("p"))
    lab.nodes["a"].disk.sync_s = (8.0, 8.0)
    lab.send("echo", large("p"))
    await lab.lapse(7.0)
    assert not lab.engine("b").ledger.state.blobs
    return "b" in lab.holders(large("p"))


async def referenced_while_marked():
    """Whether a blob stays that gets a reference between being listed and being deleted."""
    lab = Blobby("a", UNHURRIED)
    await lab.form()
    await marked_blob(lab, large("p"))
    await lab.answer("echo", large("p"))
    await lab.lapse(20.0)
    return await lab.result("echo/k") == large("p")


PLANTED = [
    (killed_on_acknowledgement, planted_blobs.entry_before_blob),
    (killed_after_step, planted_blobs.entry_before_blob),
    (slow_transfer, planted_blobs.no_flow_control),
    (slow_relay, planted_blobs.no_flow_control),
    (entry_late, planted_blobs.use_does_not_pin),
    (referenced_while_marked, planted_blobs.collected_without_recheck),
]


@pytest.mark.parametrize("scenario", [scenario for scenario, _ in PLANTED])
def test_a_trap_is_avoided(scenario):
    assert run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "plant"), PLANTED)
def test_a_planted_bug_is_caught(scenario, plant, bug_patch):
    plant(bug_patch)
    assert not run(scenario)


def test_the_recheck_alone_keeps_a_referenced_blob(monkeypatch):
    planted_blobs.use_does_not_pin(monkeypatch)
    assert run(referenced_while_marked)


@pytest.mark.slow
def test_a_blob_stays_while_the_archive_refers_to_it_and_goes_with_its_task():
    async def scenario():
        lab = Blobby("ab", replace(UNHURRIED, retention_s=1500.0, forget_after_s=100.0))
        await lab.form()
        lab.disk("a").files[digest_of("orphan")] = pack_value("orphan")
        await lab.answer("echo", large("p"))
        for number in range(1500):
            lab.send("echo", number, key=str(number))
        await asyncio.sleep(1400.0)
        assert "echo/k" not in lab.engine("a").ledger.state.tasks
        assert (lab.holders(large("p")), lab.holders("orphan")) == (["a", "b"], [])
        await asyncio.sleep(2000.0)
        assert lab.holders(large("p")) == []

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("follow", [False, True])
def test_a_joiner_fetches_all_blobs_in_the_background(follow):
    async def scenario():
        lab = Blobby()
        lab.names = "ab"
        lab.nodes["c"].follow = follow
        await lab.form()
        for number in range(300):
            lab.send("echo", f"{number}{large('p', 20_000)}", key=str(number))
        await lab.sure(lambda: len(lab.disk("b").files) == 300 and not lab.engine("a").claims.open)
        await lab.lapse(5.0)
        lab.start("c")
        await lab.sure(lambda: lab.disk("c").files == lab.disk("a").files)
        await lab.answer("echo", large("n"), key="new")
        await lab.sure(lambda: "c" in lab.holders(large("n")))

    run(scenario)


@pytest.mark.modes(guard="available")
def test_a_task_waits_visibly_for_a_blob_that_no_reachable_replica_has():
    async def scenario():
        lab = Blobby("ab", replace(LAN, slots=1))
        await lab.form()
        lab.submit("a", "echo", large("p"), "k", delay=3)
        await lab.sure(lambda: lab.acknowledged)
        lab.kill("a")
        lab.disk("b").damage(digest_of(large("p")))
        await lab.lapse(20.0)  # four times its timeout
        queries = Queries(lab.engine("b"))
        assert "which no reachable replica has" in queries.explain("echo/k")["waits"]
        assert any("1 tasks wait for them, such as echo/k" in warning for warning in queries.warnings())
        assert await lab.outcome("echo", "small", key="small", name="b") == (True, "small")
        lab.start("a")
        assert await lab.result("echo/k", "b") == large("p")
        assert lab.engine("b").ledger.task("echo/k").attempts == 0
        assert not any("large values" in warning for warning in queries.warnings())

    run(scenario)


def test_a_damaged_blob_is_fetched_from_a_replica_with_an_intact_copy():
    async def scenario():
        lab = Blobby()
        await lab.form()
        await lab.answer("echo", large("p"))
        await lab.result("echo/k")
        for name in "ab":
            lab.disk(name).damage(digest_of(large("p")))
        assert await lab.result("echo/k") == large("p")
        assert "a" in lab.holders(large("p"))
        for name in lab.holders(large("p")):
            lab.disk(name).damage(digest_of(large("p")))
        error = await lab.result("echo/k")
        assert isinstance(error, ValueUnavailable)
        assert "no reachable replica has an intact copy" in str(error)
        assert not any(lab.disk(name).files for name in "abc")  # the peers were told to verify their copies

    run(scenario)


def test_the_scrubber_finds_damage_that_nobody_reads():
    async def scenario():
        lab = Blobby("ab", UNHURRIED)
        await lab.form()
        await lab.answer("echo", large("p"))
        await lab.result("echo/k")
        lab.disk("b").damage(digest_of(large("p")))
        await asyncio.sleep(repair.SCRUB_FIRST_S + 30.0)
        assert lab.holders(large("p")) == ["a", "b"]

    run(scenario)


@pytest.mark.slow
def test_a_full_disk_refuses_submissions_and_does_not_stop_the_others():
    async def scenario():
        lab = Blobby()
        await lab.form()
        lab.disk("c").full = True
        error = await lab.answer("echo", large("p"), name="c")
        assert isinstance(error, ValueUnavailable)
        assert "No space left on device" in str(error)
        assert any("Free disk space" in warning for warning in Queries(lab.engine("c")).warnings())
        for number in range(8):
            await lab.answer("echo", large(str(number)), key=str(number))
        await lab.lapse(10.0)
        tasks = [lab.engine("a").ledger.task(f"echo/{number}") for number in range(8)]
        assert {task.claim.claimant[0] for task in tasks if task.done is None} == {"c"}
        lab.disk("c").full = False
        await lab.sure(lambda: not lab.engine("a").claims.open and not lab.lacking_blobs())
        assert all(lab.engine("a").ledger.task(f"echo/{number}").done.ok for number in range(8))

    run(scenario)


def test_a_key_still_matches_a_large_payload_that_release_0_1_0_has_stored_without_a_blob():
    async def scenario():
        lab = Blobby("a")
        await lab.form()
        lab.engine("a").blobs.inline_bytes_max = INLINE_BYTES_LIMIT
        inline = large("p", INLINE_BYTES_LIMIT - 5)
        assert (await lab.answer("echo", inline)).new
        assert parse_ref(lab.engine("a").ledger.task("echo/k").task.payload) is None
        await lab.leave("a")
        engine = lab.start("a")
        await lab.sure(lambda: engine.membership.settled is not None)
        assert not (await lab.answer("echo", inline)).new
        assert isinstance(await lab.answer("echo", inline.upper()), KeyReused)
        assert (await lab.answer("echo", inline + "p", key="more")).new

    run(scenario)


def blob_agent(world, feed):
    agent = new_agent("kevin", guard="available")
    agent.sink("room", FeedSink(feed, world))

    async def think(text):
        await world.alive()
        await anyio.sleep(world.rng.uniform(0.0, 0.1))
        await world.alive()
        return text[::-1]

    async def reply(ctx, payload):
        thought = await ctx.step("think", think, payload)
        assert thought == payload[::-1]
        await world.alive()
        await ctx.post("room", {"text": thought})
        return thought * 2

    agent.task("reply")(reply)
    agent.task("guarded", guard="majority")(reply)
    return agent


@pytest.mark.seeds(slow=[0], soak=range(1, 30))
def test_mixed_faults_with_every_value_in_a_blob(seed):
    work = tuple(Work(kind, lambda number: f"task {number}, " * (1 + number * 97)) for kind in ("reply", "guarded"))
    scenario = Scenario(replicas=(3, 4), seconds=20.0, tasks=20, settings=replace(LAN, inline_bytes_max=0), work=work)
    outcome = run_seed(seed, scenario, blob_agent)
    assert outcome.violations == []
    assert outcome.errors == {}
    assert outcome.posts > 0


@pytest.mark.slow
def test_an_archived_memory_row_refers_only_to_the_blob_of_its_present_value():
    async def scenario():
        lab = Blobby("a", UNHURRIED)
        await lab.form()
        ledger = lab.engine("a").ledger
        for letter in "mn":
            await lab.outcome("write", letter, key=letter)
            for number in range(600):
                lab.send("echo", number, key=f"{letter}{number}")
            await asyncio.sleep(200.0)
            assert not ledger.state.blobs
            assert ledger.refers_to_blob(digest_of(large(letter)))
        await asyncio.sleep(1400.0)
        assert [lab.holders(large(letter)) for letter in "mn"] == [[], ["a"]]

    run(scenario)


def test_a_poll_does_not_hold_the_blobs_of_repeated_items():
    async def scenario():
        lab = Blobby("a")

        @lab.agent.poll("1s", kind="echo")
        async def poll(ctx, cursor):
            return [Item("polled", large("f", 20_000))], 1

        await lab.form()
        await lab.lapse(10.0)
        assert await lab.result("echo/polled") == large("f", 20_000)
        await lab.sure(lambda: not lab.engine("a").blobs.uploads.active)

    run(scenario)


def test_a_rerun_does_not_hold_the_blobs_of_known_children_and_posts():
    async def scenario():
        lab = Blobby("a")

        @lab.agent.task("twice", retries=1)
        async def twice(ctx, payload):
            await ctx.gather(await ctx.spawn("echo", large("c")))
            await ctx.post("room", large("b"))
            if ctx.attempt == 1:
                raise RuntimeError("once more")
            lab.calls.append("replayed")
            await anyio.sleep_forever()

        await lab.form()
        lab.put("twice")
        await lab.sure(lambda: lab.calls)
        await lab.lapse(1.0)
        assert not lab.engine("a").blobs.uploads.active

    run(scenario)


@pytest.mark.parametrize("then", ["return", "raise", "hang", "post", "step", "gather", "spawn"])
def test_a_handler_that_swallows_a_missing_blob_leaves_no_trace_and_runs_again(then):
    async def scenario():
        lab = Blobby("a")

        @lab.agent.task("swallow", retries=0, timeout=2)
        async def swallow(ctx, payload):
            async def measure():
                return len(ctx.memory["photo"])

            (size,) = await asyncio.gather(ctx.step("measure", measure), return_exceptions=True)
            if size != SIZE:
                size = 0
                lab.disk("a").files[digest_of(large("m"))] = packed(large("m"))
            if then == "raise" and not size:
                raise RuntimeError("no photo")
            if then == "hang" and not size:
                await anyio.sleep_forever()
            if then == "gather" and not size:
                await ctx.gather("echo/never")
            if then == "post":
                await ctx.post("room", size)
            if then == "step":
                await ctx.step("note", lab.calls.append, size)
            if then == "spawn":
                (size,) = await ctx.gather(await ctx.spawn("echo", size))
            return size

        await lab.form()
        await lab.outcome("write", "m")
        lab.disk("a").damage(digest_of(large("m")))
        assert await lab.outcome("swallow") == (True, SIZE)
        assert lab.posts == ([SIZE] if then == "post" else [])
        assert lab.calls == ([SIZE] if then == "step" else [])

    run(scenario)


def test_a_read_of_a_lost_memory_blob_ends_once_the_value_is_replaced():
    async def scenario():
        lab = Blobby("a", UNHURRIED)
        await lab.form()
        await lab.outcome("write", "m")
        lab.disk("a").damage(digest_of(large("m")))
        task = (await lab.answer("read", None)).task
        await asyncio.sleep(100.0)
        assert "which no reachable replica has" in Queries(lab.engine("a")).explain(task)["waits"]
        await lab.outcome("write", "n", key="again")
        await asyncio.sleep(40.0)
        assert lab.state(task).done is not None
        assert (await lab.result(task))[0] == large("n")
        assert lab.calls == ["s"]

    run(scenario)
