"""Streams in virtual time: what a reader holds after its last reset is a prefix of one generation."""

from functools import partial

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.simulation.streams.streaming import Reader, run_streams

from actonce import NoSuchTask, Step, StreamLost, StreamReset
from actonce.core.world import nothing
from actonce.features.streams import buffer, readers, router, service
from actonce.features.streams.readers import Ended
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.stream_messages import StreamBundle, StreamFlush, StreamPage
from actonce_crdt import pack_value, unpack_value

TASK = "talk/k"


async def start(handler, names="abc", *, followers="", **options):
    agent = new_agent("kevin")
    agent.task("talk", **options)(handler)
    lab = Lab(agent, names + followers)
    lab.names = names
    await lab.form()
    for name in followers:
        lab.nodes[name].follow = True
        lab.start(name)
    await lab.sure(lambda: all(lab.engine(name).dissemination.in_touch for name in followers))
    return lab


async def running(lab):
    """Submit the task. Returns the name of its owner, then those of the other members."""
    lab.put("talk")
    await lab.sure(lambda: any(TASK in engine.executor.running for engine in lab.live()))
    return sorted(lab.names, key=lambda name: TASK not in lab.engine(name).executor.running)


async def ended(lab, *all_readers):
    await lab.sure(lambda: all(reader.end is not None for reader in all_readers))
    assert lab.failures == []


async def count_slowly(ctx, payload):
    for number in range(20):
        ctx.emit(number)
        await anyio.sleep(0.2)


async def count_at_once(ctx, payload):
    for number in range(600):
        ctx.emit(number)


async def emit_nothing(ctx, payload):
    await anyio.sleep(0.1)


@pytest.mark.seeds(quick=[1], release=[2], soak=range(3, 9))
@pytest.mark.draws_modes
def test_readers_hold_one_generation_under_faults(seed):
    violations, counts = run_streams(seed)
    assert violations == []
    assert counts["Ended"] > 0


def resets_left_out(monkeypatch):
    monkeypatch.setattr(readers, "StreamReset", lambda attempt: None)


def offset_kept_across_generations(monkeypatch):
    monkeypatch.setattr(service.Streams, "_new_generation", lambda self: "1")


def ended_with_the_outcome(monkeypatch):
    follow = readers.StreamReaders._follow

    def hasty(self, read, position, state):
        if state.done is not None:
            self._end(read, ok=state.done.ok)
        else:
            follow(self, read, position, state)

    monkeypatch.setattr(readers.StreamReaders, "_follow", hasty)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "shows", "expected"),
    [
        (resets_left_out, 1, "no prefix of one generation"),
        (offset_kept_across_generations, 5, "no prefix of one generation"),
        (ended_with_the_outcome, 1, "without the whole generation"),
    ],
)
def test_a_planted_bug_is_caught(plant, shows, expected, catch, bug_patch):
    plant(bug_patch)
    catch(shows, lambda seed: any(expected in violation for violation in run_streams(seed)[0]))


def test_readers_before_during_and_after_the_run_get_everything_on_any_replica():
    async def scenario():
        lab = await start(count_slowly, followers="f")
        found = [Reader(lab, TASK, name) for name in "abcf"]
        await lab.lapse(0.5)
        lab.put("talk")
        for _ in range(2):
            await lab.lapse(2.5)
            found += [Reader(lab, TASK, name) for name in "abcf"]
        assert all(len(reader.held) > 0 for reader in found[:8])
        await ended(lab, *found)
        for reader in found:
            assert (reader.held, reader.resets, reader.end) == (list(range(20)), [], Ended(True))

    run(scenario)


def test_only_a_reader_beside_the_run_is_offered_pushes():
    async def scenario():
        lab = await start(count_slowly, "ab")
        local, remote = (Reader(lab, TASK, name) for name in await running(lab))
        await ended(lab, local, remote)
        assert local.held == remote.held == list(range(20))
        assert local.offers >= 19
        assert remote.offers == 0

    run(scenario)


def test_a_distant_follower_reads_through_other_followers():
    async def scenario():
        lab = await start(count_at_once, "ab", followers="fg")
        for member in "ab":
            lab.cut("g", member)
            lab.cut(member, "g")
        await lab.sure(lambda: list(lab.engine("g").dissemination.views.active) == ["f"])
        lab.put("talk")
        await lab.sure(lambda: lab.engine("g").ledger.task(TASK).task is not None)
        reader = Reader(lab, TASK, "g")
        await ended(lab, reader)
        assert (reader.held, reader.end) == (list(range(600)), Ended(True))

    run(scenario)


@pytest.mark.parametrize("fault", ["dropped", "relayed"])
def test_a_lost_link_to_the_owner_causes_neither_a_gap_nor_a_reset(fault):
    async def scenario():
        lab = await start(count_slowly)
        owner, other, _ = await running(lab)
        reader = Reader(lab, TASK, other)
        await lab.sure(lambda: len(reader.held) > 2)
        if fault == "relayed":
            lab.cut(owner, other)
            lab.cut(other, owner)
        lab.network.drop(owner, other)
        await lab.sure(lambda: len(reader.held) > 12)
        assert lab.state(TASK, other).done is None
        await ended(lab, reader)
        assert (reader.held, reader.resets) == (list(range(20)), [])

    run(scenario)


def test_a_takeover_resets_the_reader_even_if_the_new_run_emits_nothing():
    runs = []

    async def talk(ctx, payload):
        runs.append(ctx.fence)
        if len(runs) == 1:
            ctx.emit("first")
        await anyio.sleep(5)

    async def scenario():
        lab = await start(talk)
        owner, other, _ = await running(lab)
        reader = Reader(lab, TASK, other)
        await lab.sure(lambda: reader.held == ["first"])
        lab.kill(owner)
        await lab.sure(lambda: reader.resets == [StreamReset(1)])
        assert lab.state(TASK, other).done is None
        await ended(lab, reader)
        assert (reader.held, reader.end) == ([], Ended(True))

    run(scenario)


def test_a_retry_resets_the_reader_and_repeats_the_events_of_finished_steps():
    def talk(ctx, payload):
        ctx.emit("begin")
        ctx.step("model", lambda: [ctx.emit(token) for token in ("a", "b")] and None)
        ctx.emit(f"attempt {ctx.attempt}")
        ctx.step(Step("pause", key=ctx.attempt), partial(anyio.sleep, 1))
        if ctx.attempt == 1:
            raise ValueError("once")

    async def scenario():
        lab = await start(talk)
        lab.put("talk")
        reader = Reader(lab, TASK, "b")
        await ended(lab, reader)
        assert reader.discarded == [["begin", "a", "b", "attempt 1"]]
        assert (reader.resets, reader.held) == ([StreamReset(2)], ["begin", "a", "b", "attempt 2"])

    run(scenario)


def test_a_handler_that_is_unloaded_in_a_wait_continues_its_stream():
    runs = []

    async def talk(ctx, payload):
        runs.append(ctx.attempt)
        try:
            ctx.emit("begin")
            await ctx.step("model", lambda: ctx.emit("may I?") and None)
            ctx.emit(await ctx.wait_for("approval", returns=str))
        finally:
            ctx.emit("finally")

    async def scenario():
        lab = await start(talk, "ab")
        owner, other = await running(lab)
        early = Reader(lab, TASK, other)
        await lab.sure(lambda: TASK not in lab.engine(owner).executor.running)
        late = Reader(lab, TASK, other)
        await lab.sure(lambda: late.held == ["begin", "may I?"])
        lab.engine(other).signals.send(task=TASK, name="approval", value=pack_value("yes"), key=None, reply=nothing)
        await ended(lab, early, late)
        assert runs == [1, 1]
        for reader in (early, late):
            assert (reader.held, reader.resets) == (["begin", "may I?", "yes", "finally"], [])

    run(scenario)


def test_a_step_that_is_retried_withdraws_its_events():
    calls = []

    async def talk(ctx, payload):
        async def model():
            calls.append(None)
            ctx.emit(f"try {len(calls)}")
            await anyio.sleep(1)
            if len(calls) == 1:
                raise ConnectionError

        ctx.emit("begin")
        await ctx.step(Step("model", retries=1), model)

    async def scenario():
        lab = await start(talk)
        lab.put("talk")
        reader = Reader(lab, TASK, "b")
        await ended(lab, reader)
        assert (reader.discarded, reader.held) == ([["begin", "try 1"]], ["begin", "try 2"])

    run(scenario)


@pytest.mark.modes(guard="available")
def test_each_side_of_a_partition_streams_its_own_run_until_it_heals():
    runs = []

    async def talk(ctx, payload):
        runs.append(ctx.fence)
        for number in range(40):
            ctx.emit([ctx.fence, number])
            await anyio.sleep(0.2)
        return ctx.fence

    async def scenario():
        lab = await start(talk)
        owner, *others = await running(lab)
        near = Reader(lab, TASK, owner)
        far = Reader(lab, TASK, others[0])
        await lab.sure(lambda: bool(far.held))
        pairs = [pair for other in others for pair in ((owner, other), (other, owner))]
        for pair in pairs:
            lab.cut(*pair)
        await lab.sure(lambda: bool(far.resets and far.held))
        assert [reader.held[0][0] for reader in (near, far)] == runs
        for pair in pairs:
            lab.uncut(*pair)
        await ended(lab, near, far)
        assert near.held == far.held == [[unpack_value(near.outcome.result), number] for number in range(40)]
        assert near.resets

    run(scenario)


@pytest.mark.parametrize(("handler", "events"), [(count_at_once, 600), (emit_nothing, 0)])
def test_a_stream_that_is_no_longer_kept_is_an_error_and_never_empty(handler, events, monkeypatch):
    monkeypatch.setattr(service, "KEEP_S", 2.0)

    async def scenario():
        lab = await start(handler, "a")
        await lab.outcome("talk")
        early = Reader(lab, TASK, "a")
        await lab.lapse(3)
        assert lab.engine("a").streams.total_bytes == 0
        late = Reader(lab, TASK, "a")
        lenient = Reader(lab, TASK, "a", allow_gaps=True)
        await ended(lab, early, late, lenient)
        assert (len(early.held), early.end, lenient.end) == (events, Ended(True), Ended(True))
        assert isinstance(late.end, StreamLost if events else Ended)

    run(scenario)


@pytest.mark.parametrize("restarts", [True, False])
def test_a_stream_is_lost_with_the_replica_that_finished_it(restarts):
    async def scenario():
        lab = await start(count_at_once, "ab")
        await lab.outcome("talk")
        await lab.sure(lab.converged)
        owner = lab.state(TASK).done.author
        lab.kill(owner)
        if restarts:
            lab.start(owner)
        reader = Reader(lab, TASK, "ab".replace(owner, ""))
        await ended(lab, reader)
        assert isinstance(reader.end, StreamLost)

    run(scenario)


def test_a_leaving_replica_lets_its_readers_finish():
    async def talk(ctx, payload):
        await anyio.sleep(0.5)
        await count_at_once(ctx, payload)

    async def scenario():
        lab = await start(talk)
        owner, other, _ = await running(lab)
        reader = Reader(lab, TASK, other, pause_s=0.5)
        await lab.leave(owner)
        await ended(lab, reader)
        assert (len(reader.held), reader.end) == (600, Ended(True))

    run(scenario)


@pytest.mark.parametrize("pause_s", [0.0, 0.001])
def test_a_reader_behind_the_buffer_gets_an_error_and_the_task_goes_on(pause_s, monkeypatch):
    monkeypatch.setattr(buffer, "STREAM_BYTES_MAX", 5_000)

    async def talk(ctx, payload):
        await count_slowly(ctx, payload)
        for number in range(20, 200):
            ctx.emit(number)
            if pause_s:
                await anyio.sleep(pause_s)

    async def scenario():
        lab = await start(talk, "ab")
        owner, other = await running(lab)
        strict = Reader(lab, TASK, other, pause_s=6.0)
        lenient = Reader(lab, TASK, other, pause_s=6.0, allow_gaps=True)
        await lab.lapse(5)
        assert lab.state(TASK).done.ok
        assert lab.engine(owner).streams.total_bytes <= 5_000
        await ended(lab, strict, lenient)
        assert (strict.held, type(strict.end)) == ([0], StreamLost)
        assert (lenient.held[0], lenient.held[-40:], lenient.end) == (0, list(range(160, 200)), Ended(True))

    run(scenario)


def test_all_streams_of_a_replica_share_one_limit(monkeypatch):
    monkeypatch.setattr(service, "TOTAL_BYTES_MAX", 150_000)

    async def scenario():
        lab = await start(count_at_once, "a")
        for key in "klm":
            await lab.outcome("talk", key=key)
        assert lab.engine("a").streams.total_bytes <= 150_000
        found = [Reader(lab, f"talk/{key}", "a") for key in "klm"]
        await ended(lab, *found)
        assert [type(reader.end) for reader in found] == [StreamLost, Ended, Ended]

    run(scenario)


def test_many_readers_keep_one_window_of_pages_in_front_of_a_heartbeat(monkeypatch):
    unconfirmed = [0]
    send = PeerSession.send

    def measured(session, message):
        for one in message.messages if isinstance(message, StreamBundle) else [message]:
            if isinstance(one, StreamPage):
                unconfirmed[-1] += sum(map(len, one.events))
            elif isinstance(one, StreamFlush) and one.echo:
                unconfirmed.append(0)
        return send(session, message)

    monkeypatch.setattr(PeerSession, "send", measured)

    async def talk(ctx, payload):
        for _ in range(10):
            ctx.emit("x" * 20_000)
        await anyio.sleep(1)

    async def scenario():
        lab = await start(talk, "ab")
        _, other = await running(lab)
        found = [Reader(lab, TASK, other) for _ in range(20)]
        await ended(lab, *found)
        assert {len(reader.held) for reader in found} == {10}

    run(scenario)
    assert max(unconfirmed) <= router.WINDOW_BYTES + 41_000 < sum(unconfirmed)


@pytest.mark.parametrize("delay", [None, "1h"])
def test_a_cancelled_task_ends_its_stream(delay):
    async def scenario():
        lab = await start(count_slowly)
        lab.submit("a", "talk", None, "k", delay=delay)
        reader = Reader(lab, TASK, "b")
        await lab.lapse(1)
        lab.cancel("c", TASK)
        await ended(lab, reader)
        assert (reader.end, reader.resets, bool(reader.held)) == (Ended(False), [], delay is None)

    run(scenario)


def test_readers_share_messages(monkeypatch):
    sizes = []
    send = PeerSession.send

    def measured(session, message):
        if isinstance(message, StreamBundle) and session.name == "a":
            sizes.append(len(message.messages))
        return send(session, message)

    monkeypatch.setattr(PeerSession, "send", measured)

    async def scenario():
        agent = new_agent("kevin")
        agent.task("talk")(count_slowly)
        lab = Lab(agent, "ab")
        await lab.form()
        _, other = await running(lab)
        found = [Reader(lab, TASK, other) for _ in range(router.BUNDLE_MAX + 5)]
        await ended(lab, *found)
        assert all(reader.held == list(range(20)) for reader in found)

    run(scenario)
    assert max(sizes) == router.BUNDLE_MAX


def test_an_unknown_task_is_an_error():
    async def scenario():
        lab = await start(emit_nothing, "a", followers="f")
        found = [Reader(lab, TASK, name) for name in "af"]
        await ended(lab, *found)
        assert [type(reader.end) for reader in found] == [NoSuchTask, NoSuchTask]

    run(scenario)


def test_a_task_that_never_emits_leaves_nothing_behind():
    async def scenario():
        lab = await start(emit_nothing)
        await lab.outcome("talk")
        assert [engine.streams._streams for engine in lab.live()] == [{}, {}, {}]

    run(scenario)
