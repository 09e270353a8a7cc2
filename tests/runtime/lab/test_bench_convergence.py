"""`actonce bench convergence`: its shapes and figures, a tiny heal, and heals that go wrong and are found."""

import json
from collections.abc import Callable
from pathlib import Path

import click.testing
import pytest

from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.features.memory.corrector import Corrector
from actonce.lab import dropping
from actonce.lab.bench import convergence, plot
from actonce.lab.bench.convergence import Setup, run_trial
from actonce.lab.bench.floor import measure_missing
from actonce.lab.bench.healing import count_delayed, rows, summary
from actonce.lab.bench.plain_sync import measure_plain_sync
from actonce.lab.bench.shapes import SHAPES, make_cut
from actonce.lab.bench.workload import check_memory
from actonce.mesh.gossip import Gossip
from actonce.sim.feed import FeedSink
from actonce_crdt import Document, Json

KEYS = {"heal_p50_s", "heal_p99_s", "limit_s", "bytes_per_task", "doubled", "doubled_bound", "lost"}
SHORT = Setup(replicas=2, partition_s=0.6, rate=5.0)


def run(*arguments: str) -> click.testing.Result:
    return click.testing.CliRunner().invoke(commands, ["bench", "convergence", *arguments])


@pytest.mark.parametrize("shape", SHAPES)
def test_a_shape_cuts_between_its_sides_only(shape: str) -> None:
    names = ["r0", "r1", "r2", "r3", "r4"]
    cut = make_cut(shape, names)
    dead = set(cut.pairs)
    assert set().union(*cut.sides) == set(names)
    if shape == "bridge":
        assert {name for pair in dead for name in pair} == set(names[1:])
        assert ("r1", "r3") in dead
        assert ("r1", "r2") not in dead
    else:
        side = {name: number for number, names in enumerate(cut.sides) for name in names}
        wanted = {(a, b) for a in names for b in names if side[a] != side[b]}
        assert dead == ({(a, b) for a, b in wanted if side[a] == 1} if shape == "one-way" else wanted)


def test_what_is_missing_is_counted_on_the_side_that_lacks_most() -> None:
    one, other = Document("a", 1), Document("b", 2)
    one.append([b"common"])
    other.integrate(one.diff({}))
    one.append([b"%d" % number for number in range(50)])
    other.append([b"x"])
    found = measure_missing([one, other])
    assert found.entries == 50
    assert len(one.diff(other.state_vector())) == found.size
    assert 0 < found.apply_s < 1


@pytest.mark.slow
def test_a_heal_loses_and_doubles_nothing_and_repeats_with_its_seed() -> None:
    one, again = run_trial(7, SHORT), run_trial(7, SHORT)
    assert one.ok
    assert (one.lost, one.doubled, one.doubled_bound) == (0, 0, 0)
    assert (one.network_s, one.heal_bytes, one.missing_entries) == (
        again.network_s,
        again.heal_bytes,
        again.missing_entries,
    )
    assert 0 < one.network_s < 10 * SHORT.trips_s
    assert one.cpu_s > 0
    assert one.facts_per_task < one.bytes_per_task < 10 * one.facts_per_task
    made = summary([one, again])
    assert made.keys() >= KEYS
    assert dict(rows(made))["lost"] == "0"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "least_s"),
    [
        ("--replicas 2 --partition 1s,4s --delay 100ms --guard available", 0.15),
        ("--replicas 2 --partition 4s --delay 100ms --guard available --cut hold", 0.05),
        ("--replicas 3 --partition 1s --delay 20ms --guard majority --shape islands", 0.03),
        ("--replicas 3 --partition 1s --delay 200ms --guard majority --shape one-way --cut hold", 0.1),
    ],
)
def test_a_heal_pays_the_delay_and_the_bytes_of_what_was_missing(options: str, least_s: float) -> None:
    done = run(*options.split(), "--seeds", "1", "--json")
    assert done.exit_code == 0, done.output
    found = json.loads(done.stdout)
    assert len(found["cases"]) == options.count(",") + 1
    assert found["sweep"][0].items() <= found["cases"][-1].items()
    for case in found["cases"]:
        links = case["replicas"] * (case["replicas"] - 1) / 2
        assert case["network_p50_s"] > case["limit_trips_s"] == least_s
        assert case["heal_bytes_per_link"] * links >= case["missing_bytes"] > 0
        assert [lacking for at, lacking in case["divergence"] if at <= 0][-1] == case["missing_entries"]
        assert case["divergence"][-1] == [case["network_p50_s"], 0]


@pytest.mark.slow
def test_a_heal_below_its_lower_bound_is_found(bug_patch: pytest.MonkeyPatch) -> None:
    bug_patch.setattr(convergence.Trial, "_release", lambda trial, *pair: trial.cluster.uncut(*pair))
    problems = run_trial(1, Setup(replicas=2, partition_s=4.0, delay_s=(0.05, 0.1), rate=2.0, to_all=False)).problems
    assert len(problems) == 1
    assert "below its lower bound" in problems[0]


@pytest.mark.slow
def test_a_task_that_counts_on_both_sides_is_found(bug_patch: pytest.MonkeyPatch) -> None:
    bug_patch.setattr(Corrector, "changed", lambda corrector, keys: None)
    problems = run_trial(1, Setup(replicas=2, partition_s=3.0, rate=2.0)).problems
    assert len(problems) == 1
    assert "the counter in memory" in problems[0]


@pytest.mark.parametrize("wrong", [{"count": 3}, {"answered": ["a"]}, {"answered": ["a", "b", "c"]}, {"last": "a"}])
def test_memory_is_checked_at_every_replica(wrong: dict[str, Json]) -> None:
    right = {"count": 2, "answered": ["a", "b"], "last": "b"}
    assert not check_memory([right, right], {"a", "b"})
    assert check_memory([right, {**right, **wrong}], {"a", "b"})


def test_plain_pycrdt_sends_only_what_the_other_side_lacks() -> None:
    shared = b"s" * 9_000
    found = measure_plain_sync([{shared, b"a" * 1_000}, {shared, b"b" * 2_000, b"c" * 3_000}])
    assert found.sent == pytest.approx((1_000, 5_000), abs=50)


def lose_what_was_held(monkeypatch: pytest.MonkeyPatch) -> None:
    """No anti-entropy, and what the cut held never arrives."""

    def forget(trial: convergence.Trial, source: str, target: str) -> None:
        network = trial.cluster.network
        network.held.pop((source, target), None)
        network.hosts[source].links[target]._in_flight.clear()
        trial.cluster.uncut(source, target)

    monkeypatch.setattr(convergence.Trial, "_release", forget)
    monkeypatch.setattr(Gossip, "ask", lambda gossip, name: None)


def post_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A sink that sends each effect twice."""
    publish = FeedSink.publish

    async def twice(sink: FeedSink, body: Json, key: str, fence: int, gate: Callable[[], None]) -> Json:
        await publish(sink, body, key, fence, gate)
        return await publish(sink, body, key, fence, gate)

    monkeypatch.setattr(FeedSink, "publish", twice)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "said"), [(lose_what_was_held, "do not agree"), (post_twice, "doubled of 0 allowed")]
)
def test_a_heal_that_goes_wrong_is_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    said: str,
    bug_patch: pytest.MonkeyPatch,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plant(bug_patch)
    monkeypatch.setattr(convergence, "HEAL_S", 2.0)
    done = run("--replicas", "2", "--partition", "600ms", "--load", "5/s", "--seeds", "1", "--json")
    assert done.exit_code == 1, done.output
    assert said in done.stderr
    assert json.loads(done.stdout.splitlines()[-1]).keys() >= KEYS


@pytest.mark.slow
def test_a_cut_that_outlasts_the_grace_doubles_within_its_bound() -> None:
    found = run_trial(3, Setup(replicas=2, partition_s=4.0, rate=5.0))
    assert found.ok
    assert 0 < found.doubled <= found.doubled_bound


AGENT = """
from actonce import Agent, CallableSink

agent = Agent("careful")
agent.sink("bank", CallableSink(lambda body, key: None))

@agent.task("pay", guard="majority", example={"euros": 5})
async def pay(ctx, order):
    await ctx.post("bank", order)
"""


@pytest.mark.slow
def test_an_agent_of_the_user_that_needs_a_majority_may_not_double_at_all(tmp_path: Path) -> None:
    (tmp_path / "careful.py").write_text(AGENT)
    options = ("--partition", "4s", "--load", "5/s", "--seeds", "1", "--json")
    done = run("--agent", f"{tmp_path / 'careful.py'}:agent", *options)
    assert done.exit_code == 0, done.output
    found = json.loads(done.stdout)
    assert found["tasks"] > 20
    assert (found["lost"], found["doubled"], found["doubled_bound"]) == (0, 0, 0)


ASKING = """
from actonce import Agent

agent = Agent("desk")

@agent.task("refund", example=5)
async def refund(ctx, euros):
    return await ctx.wait_for("approval", timeout="2d")

@agent.task("chat", example={"chat": "ada"}, conversation=lambda message: message["chat"])
async def chat(ctx, message):
    return await ctx.wait_for("approval")

@agent.task("parent", example=5)
async def parent(ctx, euros):
    return await ctx.gather(await ctx.spawn("refund", euros))
"""
HANGING = """
import asyncio

@agent.task("hang", example=1, timeout="1h")
async def hang(ctx, _):
    await asyncio.Event().wait()
"""


@pytest.mark.slow
@pytest.mark.parametrize("hangs", [False, True])
def test_tasks_that_await_an_approval_are_not_lost_but_hanging_tasks_are(
    hangs: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(convergence, "HEAL_S", 3.0)
    monkeypatch.setattr(convergence, "QUIET_S", 1.0)
    file = tmp_path / f"asking_{hangs}.py"
    file.write_text(ASKING + HANGING * hangs)
    done = run("--agent", f"{file}:agent", "--partition", "4s", "--load", "3/s", "--seeds", "1", "--json")
    found = json.loads(done.stdout)
    assert (done.exit_code, found["lost"]) == ((1, found["tasks"] // 4) if hangs else (0, 0)), done.output
    assert found["waiting"] > found["tasks"] - found["lost"], "each parent has a child, which waits too"


@pytest.mark.slow
@pytest.mark.parametrize("deliver", ["all", "one"])
def test_a_guard_delays_tasks_instead_of_doubling_them(deliver: str) -> None:
    done = run("--partition", "4s", "--load", "5/s", "--deliver", deliver, "--seeds", "1", "--json")
    assert done.exit_code == 0, done.output
    found = json.loads(done.stdout)
    [available], [majority] = found["guards"]["available"], found["guards"]["majority"]
    assert found["sweep"] == [available]
    assert available.items() <= found.items()
    assert available["delayed"] == majority["doubled"] == 0
    assert majority["delayed"] > 0
    assert majority["refused"] > available["refused"] == 0
    if deliver == "all":
        assert available["doubled"] > 0
        assert majority["delayed_everywhere"] == 0
    else:
        assert majority["delayed_everywhere"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("is_users", [False, True], ids=["own agent", "user's agent"])
def test_one_side_of_a_pair_with_a_tie_breaker_goes_on(is_users: bool, tmp_path: Path) -> None:
    (tmp_path / "paired.py").write_text(AGENT.replace("majority", "fenced"))
    chosen = ("--agent", f"{tmp_path / 'paired.py'}:agent") if is_users else ("--guard", "fenced")
    done = run("--replicas", "2", *chosen, "--partition", "8s", "--seeds", "1", "--json")
    assert done.exit_code == 0, done.output
    found = json.loads(done.stdout)
    assert (found["lost"], found["doubled"], found["doubled_bound"], found["delayed_everywhere"]) == (0, 0, 0, 0)
    assert 0 < found["refused"] < found["tasks"]
    assert found["missing_entries"] > 50  # the winner's work


def test_a_task_is_delayed_if_a_replica_that_knew_it_got_through_only_after_the_heal() -> None:
    majority = {"both": True, "elsewhere": True, "queued": False}
    minority = {"both": True, "elsewhere": False, "nowhere": False, "queued": False}
    in_the_end = {"both": True, "elsewhere": True, "nowhere": True, "queued": False}
    assert count_delayed([majority, minority], in_the_end) == (2, 1)


def test_a_system_that_ignores_the_option_to_drop_packets_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dropping, "set_dropping", lambda sock, is_dropping: None)
    done = run("--real", "--cut", "drop")
    assert done.exit_code == 1
    assert "cannot drop packets here" in done.stderr
    assert "Use --cut hold" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (("--replicas", "1"), "--replicas 1: numbers from 2 to 100, as 3 or 2,3,10"),
        (("--replicas", "2", "--shape", "bridge"), "2 replicas cannot be cut as 'bridge'"),
        (("--delay", "2s"), "--delay is above 0 and at most 1s"),
        (("--payload", "reply={}"), "--payload is for --agent"),
        (("--entries", "9", "--guard", "both"), "leave out --entries"),
        (("--partition", "1s,2h"), "durations above 0 and at most 1h"),
        (("--real", "--cut", "break"), "--cut break is for the simulation"),
        (("--real", "--guard", "fenced"), "--guard fenced is for the simulation"),
        (("--cut", "drop"), "--cut drop needs --real"),
        (("--replicas", "65", "--guard", "majority"), "a roster has at most 64 voters"),
        (("--agent", "actonce.lab.demo.agent:agent", "--guard", "majority"), "--agent runs with its own guards"),
        (("--plot", "nowhere/x.png"), "there is no folder"),
        (("--plot", "x.bmp"), "a picture ends in .png"),
    ],
)
def test_bad_options_get_a_sentence(arguments: tuple[str, ...], sentence: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(__import__("sys").modules, "matplotlib", object())  # whether it is installed or not
    done = run(*arguments)
    assert done.exit_code == 1
    assert sentence in done.stderr


def test_without_matplotlib_one_sentence_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(__import__("sys").modules, "matplotlib", None)
    with pytest.raises(ConfigError, match=r"not installed: run `actonce install bench`"):
        plot.check_plot(Path("x.png"))
