"""The values of `/metrics` after known events, in the simulator."""

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.server.scraping import scrape
from tests.simulation.telemetry.metered import make_agent

from actonce import Effect, SinkRefused, SinkUnknown
from actonce.core.settings import EAGER_ARCHIVE, LAN
from actonce.facade.status import counts
from actonce.features.telemetry.meters import Histogram


def nonzero(found, *families):
    prefixes = tuple(f"actonce_{family}" for family in families)
    return {
        name.removeprefix("actonce_"): value for name, value in found.items() if value and name.startswith(prefixes)
    }


def test_outcomes_retries_and_replays():
    async def scenario():
        lab = Lab(make_agent(SinkRefused("busy")))
        engine = await lab.form()
        before = await scrape(engine)
        assert (await lab.outcome("reply", 1, key="once"))[0]
        assert not (await lab.outcome("reply", 2, key="twice"))[0]
        lab.put("reply", 1, key="once")
        found = await scrape(engine)
        assert found.keys() == before.keys()
        assert nonzero(found, "tasks_submitted", "tasks_finished", "attempts", "steps", "posts", "post_errors") == {
            'tasks_submitted_total{kind="reply"}': 2,
            'tasks_finished_total{kind="reply",outcome="done"}': 1,
            'tasks_finished_total{kind="reply",outcome="failed"}': 1,
            'attempts_total{kind="reply",outcome="ok"}': 1,
            'attempts_total{kind="reply",outcome="failed"}': 3,
            'steps_total{kind="reply",outcome="ok"}': 2,
            'steps_total{kind="reply",outcome="replayed"}': 2,
            'posts_total{sink="room",outcome="posted"}': 2,
            'posts_total{sink="room",outcome="replayed"}': 2,
            'post_errors_total{sink="room"}': 1,
        }
        assert found['actonce_step_duration_seconds_sum{kind="reply"}'] == pytest.approx(8, abs=0.2)
        assert found['actonce_step_duration_seconds_bucket{kind="reply",le="2.5"}'] == 0
        assert found['actonce_step_duration_seconds_bucket{kind="reply",le="5"}'] == 2
        assert found['actonce_step_duration_seconds_bucket{kind="reply",le="+Inf"}'] == 2
        assert found['actonce_post_duration_seconds_count{sink="room"}'] == 2
        assert found['actonce_attempt_duration_seconds_count{kind="reply"}'] == 4
        assert found['actonce_task_start_delay_seconds_count{kind="reply"}'] == 2

    run(scenario)


def test_a_dead_letter_counts_in_the_archive_and_until_it_is_dropped():
    async def scenario():
        lab = Lab(make_agent(), settings=EAGER_ARCHIVE)
        engine = await lab.form()
        dead = {'mesh_dead_letters{kind="reply",outcome="failed"}': 1}
        await lab.outcome("reply", 2)
        assert nonzero(await scrape(engine), "mesh_dead") == dead
        for number in range(5):
            await lab.outcome("work", 0, key=str(number))
        await lab.sure(lambda: "reply/k" not in engine.ledger.state.tasks)
        assert nonzero(await scrape(engine), "mesh_dead") == dead
        engine.commands.drop("reply/k", lambda state: None)
        found = await scrape(engine)
        assert nonzero(found, "mesh_dead") == {}
        assert sum(nonzero(found, 'tasks_finished_total{kind="reply"').values()) == 1

    run(scenario)


@pytest.mark.parametrize(
    ("on_doubt", "gauge", "outcomes"),
    [("skip", "mesh_skipped_posts", ["skipped"]), ("pause", "mesh_doubts", ["interrupted", "replayed"])],
)
def test_a_doubt_counts_once_and_shows_on_every_replica_until_it_is_resolved(on_doubt, gauge, outcomes):
    async def scenario():
        lab = Lab(make_agent(SinkUnknown("no answer"), on_doubt=on_doubt), "ab")
        engine = await lab.form()
        lab.put("reply")
        await lab.lapse(10)
        assert [nonzero(await scrape(one), "mesh_skipped", "mesh_doubts") for one in lab.live()] == [{gauge: 1}] * 2
        engine.doubts.resolve("reply/k/#1", "posted", lambda state: None)
        await lab.lapse(1)
        found = [nonzero(await scrape(one), "mesh_skipped", "mesh_doubts", "doubts", "posts") for one in lab.live()]
        posts = {f'posts_total{{sink="room",outcome="{outcome}"}}': 1 for outcome in outcomes}
        assert sorted(found, key=len) == [{}, {'doubts_total{sink="room"}': 1, **posts}]

    run(scenario)


def test_effects_of_any_name_share_one_label():
    agent = new_agent("kevin")

    async def refuse():
        raise ValueError("no")

    @agent.task("pay", retries=0)
    async def pay(ctx, payload):
        await ctx.effect("charge 17", anyio.sleep, 0)
        await ctx.effect(Effect("charge 18", refusals=ValueError), refuse)

    async def scenario():
        lab = Lab(agent)
        engine = await lab.form()
        await lab.outcome("pay")
        assert nonzero(await scrape(engine), "posts", "steps") == {
            'posts_total{sink="(function)",outcome="posted"}': 1,
            'posts_total{sink="(function)",outcome="failed"}': 1,
        }

    run(scenario)


def test_only_due_tasks_age_in_the_queue(monkeypatch):
    monkeypatch.setattr(counts, "TASKS_PER_STEP", 2)

    async def scenario():
        lab = Lab(make_agent())
        engine = await lab.form()
        lab.put("nap", 3600)
        await lab.sure(lambda: bool(engine.claims.sleepers.asleep))
        for number in range(LAN.slots):
            lab.put("work", 30, key=f"busy {number}")
        await lab.lapse(1)
        lab.submit("a", "work", 0, "delayed", delay=5)
        lab.submit("a", "work", 0, "tomorrow", delay="1d")
        lab.submit("a", "work", 0, "dependent", after=["work/busy 0"])
        await lab.lapse(15)
        found = await scrape(engine)
        assert nonzero(found, "mesh_open", "mesh_queue", "attempts", "steps") == {
            'mesh_open_tasks{kind="nap",phase="held"}': 1,
            'mesh_open_tasks{kind="work",phase="claimed"}': LAN.slots,
            'mesh_open_tasks{kind="work",phase="queued"}': 1,
            'mesh_open_tasks{kind="work",phase="held"}': 2,
            'mesh_queue_age_seconds{kind="work"}': pytest.approx(10, abs=0.2),
            'attempts_total{kind="nap",outcome="suspended"}': 1,
        }
        await lab.lapse(15)
        found = await scrape(engine)
        assert found['actonce_mesh_queue_age_seconds{kind="work"}'] == 0
        assert found['actonce_task_start_delay_seconds_count{kind="work"}'] == LAN.slots + 2
        assert found['actonce_task_start_delay_seconds_sum{kind="work"}'] == pytest.approx(24, abs=0.5)

    run(scenario)


@pytest.mark.modes(guard="available")
def test_a_silent_peer_lags_and_its_task_is_taken_over():
    async def scenario():
        lab = Lab(make_agent(), "ab")
        await lab.form()
        lab.put("reply")
        await lab.sure(lambda: any(engine.ledger.state.steps for engine in lab.live()))
        await lab.lapse(0.5)
        owner = lab.state("reply/k").claim.claimant[0]
        survivor = lab.engine("b" if owner == "a" else "a")
        lag_s = f'actonce_replication_lag_seconds{{peer="{owner}"}}'
        lag_entries = f'actonce_replication_lag_entries{{peer="{owner}"}}'
        found = await scrape(survivor)
        assert found[lag_s] <= 2 * LAN.heartbeat_s
        assert found[lag_entries] == 0
        lab.pause(owner)
        lab.put("work", 0, name=survivor.me.name)
        await lab.lapse(0.9)
        found = await scrape(survivor)
        assert found[lag_s] >= 0.8
        assert found[lag_entries] >= 1
        lab.kill(owner)
        await lab.sure(lambda: not survivor.claims.open)
        found = await scrape(survivor)
        assert nonzero(found, 'takeovers_total{kind="reply"', "steps", "replication") == {
            'takeovers_total{kind="reply"}': 1,
            'steps_total{kind="reply",outcome="replayed"}': 1,
        }
        assert found['actonce_task_start_delay_seconds_count{kind="reply"}'] == 0

    run(scenario)


def test_a_pause_is_a_stall_of_the_engine():
    async def scenario():
        lab = Lab(make_agent())
        engine = await lab.form()
        assert nonzero(await scrape(engine), "engine") == {}
        lab.pause("a")
        await anyio.sleep(3)
        lab.resume("a")
        await lab.lapse(1)
        assert nonzero(await scrape(engine), "engine") == {
            "engine_stalls_total": 1,
            "engine_stall_seconds_total": pytest.approx(3, abs=0.2),
            "engine_longest_stall_seconds": pytest.approx(3, abs=0.2),
        }

    run(scenario)


def test_a_follower_describes_the_mesh_and_counts_no_work():
    async def scenario():
        lab = Lab(make_agent(), "af")
        lab.nodes["f"].follow = True
        lab.start("a", new=True)
        follower = lab.start("f")
        await lab.outcome("reply", 2)
        lab.put("work", 100)
        await lab.lapse(5)
        assert nonzero(await scrape(follower), "info", "mesh_open", "mesh_dead", "tasks_finished", "attempts") == {
            'info{agent="kevin",replica="f",role="follower"}': 1,
            'mesh_open_tasks{kind="work",phase="claimed"}': 1,
            'mesh_dead_letters{kind="reply",outcome="failed"}': 1,
        }

    run(scenario)


def test_a_bound_belongs_to_its_bucket_and_no_duration_is_negative():
    histogram = Histogram("kind", ["a"])
    for seconds in (-3, 0.005, 0.006, 1e6):
        histogram.observe("a", seconds)
    found = histogram.read()["a"]
    assert (found.counts[0], found.counts[1], found.counts[-1]) == (2, 1, 1)
    assert found.sum_s == pytest.approx(1e6 + 0.011, abs=1e-6)
