"""The roster as people change it, and what a replica says of votes; single rules of the voter."""

from __future__ import annotations

from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.facade import listed
from tests.runtime.guards.paying import FIRST_OF_A, MANUAL, change, lab_of, payer
from tests.runtime.harness import Lab, run

from actonce.core.errors import ConfigError, RosterRefused
from actonce.core.journal import VIEW
from actonce.core.settings import LAN
from actonce.facade.status import elections, reporting
from actonce.mesh.catch_up import Settled
from actonce.server.replica import Replica
from actonce_crdt import Claim

pytestmark = pytest.mark.modes(guard="available")

LEASE_S = LAN.suspicion_s + LAN.grace_s


def never() -> bool:
    """For waiting in virtual time."""
    return False


def names(lab: Lab, at: str = "a") -> str:
    version = lab.engine(at).electorate.version
    return "".join(version.names) if version is not None else ""


def test_voters_are_added_and_removed_one_at_a_time() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "")
        assert names(lab) == "a"
        assert any("actonce roster add b" in fact for fact in reporting.degraded(lab.engine("a")))
        assert await change(lab, "add", "b") is None
        await lab.sure(lambda: names(lab, "b") == "ab")
        assert await change(lab, "add", "c", at="b") is None
        await lab.sure(lambda: all(names(lab, name) == "abc" for name in "abc"))
        await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
        assert await lab.outcome("pay", 0.0) == (True, "paid")
        assert await change(lab, "remove", "a", at="a") is None
        assert names(lab) == "bc"
        assert await lab.outcome("pay", 0.0, key="second") == (True, "paid")

    run(scenario)


@pytest.mark.parametrize(
    ("how", "name", "says"),
    [
        ("add", "b", "votes already"),
        ("add", "x", "is not linked to a"),
        ("remove", "c", "does not vote; voters are: a, b"),
        ("remove", "a", "which is no majority"),
        ("add", "c", "is no majority: ask .*, run `actonce roster recover`"),
    ],
)
def test_a_change_that_cannot_be_is_refused_with_a_sentence(how: str, name: str, says: str) -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "ab")
        if "majority" in says:
            if how == "add":
                lab.kill("b")
            else:
                lab.engine("a").electorate.contact = lambda voter: 1e9 if voter[0] == "a" else -1e9  # type: ignore[method-assign]
                lab.engine("a").electorate._changeable = lambda: lab.engine("b").electorate.version  # type: ignore[method-assign, assignment, return-value]
            await lab.until(never, LEASE_S)
        with pytest.raises(RosterRefused, match=says):
            await change(lab, how, name)

    run(scenario)


def test_the_last_voter_stays() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab", "")
        with pytest.raises(RosterRefused, match="a is the last voter: add another one first"):
            await change(lab, "remove", "a")

    run(scenario)


def test_a_minority_says_so_and_waits() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        lab.network.cut({"c"}, {"a", "b"})
        await lab.until(never, LEASE_S + 0.5)
        lab.put("pay", 0.0, key="k", name="c")
        await lab.until(never, 1.0)
        c = lab.engine("c")
        assert any(
            fact.startswith("minority side (1 of 3 voters reachable): 1 task waits") for fact in reporting.degraded(c)
        )
        assert elections.minority(c)
        [row] = listed.tasks(c, None, 9)
        assert row["state"] == "open"
        assert row["waits"].startswith("minority side (1 of 3 voters reachable). It cannot start here.")
        assert not elections.minority(lab.engine("a"))
        lab.network.heal()
        await lab.sure(lambda: not c.claims.open)

    run(scenario)


def test_who_is_named_by_roster_and_was_removed_is_said_not_to_vote() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        assert await change(lab, "remove", "c") is None
        said = (
            "c is named by --roster but was removed from the roster. It does not vote. Run `actonce roster add "
            "c` to bring it back."
        )
        await lab.sure(lambda: all(said in reporting.degraded(engine) for engine in lab.live()))
        assert await change(lab, "add", "c") is None
        await lab.sure(lambda: all(said not in reporting.degraded(engine) for engine in lab.live()))

    run(scenario)


def test_a_declared_name_that_was_never_seen_is_named() -> None:
    """One that was there once is not, whether or not it is there now; and nobody who has not settled can tell."""

    async def scenario() -> None:
        lab = Lab(payer(), "abc")
        lab.roster = ("a", "b", "c", "typo")
        a = lab.start("a", new=True)
        lab.start("b")
        await lab.sure(lambda: names(lab, "b") == "ab")
        [said] = [fact for fact in reporting.degraded(a) if fact.startswith("never seen")]
        assert said.startswith(
            "never seen: c, typo, named by --roster. A replica cannot vote before it has joined. Start each. "
            "Keep a running until another voter is up"
        )
        assert reporting.status(a)["roster"]["never_seen"] == ["c", "typo"]
        lab.start("c")
        await lab.sure(lambda: names(lab) == names(lab, "b") == "abc")
        assert elections.roster_facts(a)["never_seen"] == ["typo"]
        lab.kill("c")
        lab.kill("a")
        a = lab.start("a")
        assert not elections.never_seen(a), "it has not read yet who was there"
        await lab.sure(lambda: a.membership.settled is not None)
        assert "c" not in a.membership.peers or not a.membership.peers["c"].linked
        assert elections.never_seen(a) == ["typo"], "c is known by what it wrote"
        assert any("never seen: typo, named by --roster. " in fact for fact in reporting.degraded(a))
        await lab.sure(lambda: a.electorate.has_majority)
        with pytest.raises(RosterRefused, match=r"typo does not vote; .* without it in --roster"):
            await change(lab, "remove", "typo")

    run(scenario)


def test_an_older_mesh_gets_its_roster_also_if_its_replicas_start_a_minute_apart() -> None:
    async def scenario() -> None:
        lab = Lab(new_agent("kevin"), "abc")
        await lab.form()
        for name in "abc":
            lab.kill(name)
        lab._make_agent = lambda world, feed: payer()
        lab.roster = ("a", "b", "c")
        a = lab.start("a")
        await lab.until(never, LAN.start_alone_after_s + 1.0)
        assert a.membership.settled is Settled.ALONE
        lab.start("b")
        await lab.until(never, 5.0)
        assert any("a makes one once it has met all of a, b, c" in fact for fact in reporting.degraded(a))
        assert elections.roster_facts(a)["founding"] == "a makes one once it has met all of a, b, c"
        lab.start("c")
        assert await lab.outcome("pay", 0.0) == (True, "paid")

    run(scenario)


def test_a_mesh_that_is_made_anew_from_a_file_has_a_roster(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        disk = lab.nodes["a"].disk
        for name in "abc":
            lab.kill(name)
        imported = [row for row in disk.rows if row.kind != VIEW]
        for name in "abc":
            lab.wipe(name)
        disk.rows += imported
        monkeypatch.setattr("actonce.sim.disk.only_own", lambda updates, name: True)
        await lab.form()
        assert await lab.outcome("pay", 0.0) == (True, "paid")
        await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
        assert not any("lost the journal" in fact for fact in reporting.degraded(lab.engine("a")))

    run(scenario)


def test_explain_names_the_votes() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        lab.put("pay", 5.0)
        await lab.sure(lambda: any(engine.executor.running for engine in lab.live()))
        await lab.until(never, 0.1)
        story: Any = reporting.explain(lab.engine("a"), "pay/k")
        assert story["guard"][0] == "majority 2 of a, b, c (roster 3)"
        assert sum(" granted epoch " in line for line in story["guard"]) >= 2
        assert any("granted epoch" in line for line in story["story"])

    run(scenario)


def test_a_replica_that_lost_its_journal_does_not_vote() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        lab.roster = lab.engine("a").electorate.declared = lab.engine("b").electorate.declared = ()
        lab.kill("c")
        lab.wipe("c")
        await lab.until(never, 3 * LEASE_S)
        lab.start("c")
        c = lab.engine("c")
        await lab.sure(lambda: c.membership.settled is not None and names(lab, "c") == "abc")
        assert not c.electorate.votes
        said = (
            "c lost the journal that it voted with. It cannot vote. Run `actonce roster remove c`, then "
            "`actonce roster add c`."
        )
        assert said in reporting.degraded(lab.engine("a"))
        with pytest.raises(RosterRefused, match="remove c first"):
            await change(lab, "add", "c")
        assert await change(lab, "remove", "c") is None
        await lab.sure(lambda: c.me in lab.engine("a").membership.view.members)
        assert await change(lab, "add", "c") is None
        await lab.sure(lambda: c.electorate.votes)

    run(scenario)


def test_who_lost_its_journal_and_is_named_by_roster_votes_again_once_it_was_removed() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        lab.kill("c")
        lab.wipe("c")
        c = lab.start("c")
        await lab.sure(lambda: c.membership.settled is not None and names(lab, "c") == "abc")
        warning = "c lost the journal that it voted with. It cannot vote. Run `actonce roster remove c`."
        assert warning in reporting.degraded(lab.engine("a"))
        assert await change(lab, "remove", "c") is None
        await lab.sure(lambda: c.electorate.votes)

    run(scenario)


def test_a_task_is_taken_over_only_when_the_lease_is_over() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        lab.put("pay", 60.0)
        await lab.sure(lambda: any(engine.executor.running for engine in lab.live()))
        [holder] = [engine.me.name for engine in lab.live() if engine.executor.running]
        lab.network.cut({holder}, set("abc") - {holder})
        cut_at = lab.loop.time()
        others = [engine for engine in lab.live() if engine.me.name != holder]
        await lab.sure(lambda: any(engine.executor.running for engine in others))
        assert LEASE_S <= lab.loop.time() - cut_at + LAN.heartbeat_s < 2 * LEASE_S

    run(scenario)


@pytest.mark.parametrize("blocked", [True, False])
def test_a_handler_that_is_cut_off_writes_no_outcome(blocked: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nor if it had returned before, and another one blocked their event loop; nor if its program cancels it."""

    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        running, task, held = lab.engine("a").executor.running, f"pay/{FIRST_OF_A}", list[Any]()
        lab.put("pay", 1.0, FIRST_OF_A)
        await lab.sure(lambda: task in running)
        if blocked:
            monkeypatch.setattr(lab.world().runner, "post", held.append)
            await lab.sure(lambda: bool(held))
        lab.network.cut({"a"}, {"b", "c"})
        await lab.until(never, 3 * LEASE_S)
        for call in held:
            call()
        job = running[task].job
        if job is not None and not blocked:
            job.cancel()
        await lab.until(never, LAN.tick_s)
        assert lab.state(task).done is None
        lab.network.heal()
        await lab.sure(lambda: lab.state(task).done is not None)
        done = lab.state(task).done
        assert done is not None
        assert done.author != "a"

    run(scenario)


def test_who_was_removed_comes_back_only_when_it_is_added() -> None:
    async def scenario() -> None:
        lab = await lab_of("abcd", "abcd")
        assert await change(lab, "remove", "d") is None
        await lab.until(never, 2.0)
        assert names(lab) == "abc"
        assert await change(lab, "add", "d") is None

    run(scenario)


@pytest.mark.parametrize("voters", ["ab", "abc"])
def test_who_was_removed_from_the_roster_can_be_switched_off_at_once(voters: str) -> None:
    async def scenario() -> None:
        lab = Lab(payer(), voters, MANUAL)
        for name in voters:
            lab.start(name, new=name == "a")
            await lab.until(never, LAN.tick_s / 3)  # so that b learns of a decision before it would accept
        for name in voters[1:]:
            assert await change(lab, "add", name) is None
        b = lab.engine("b")
        await lab.sure(lambda: b.electorate.votes)
        b.electorate.remove("a", lambda refusal: lab.kill("a"))
        await lab.sure(lambda: "a" not in names(lab, "b") and all(engine.electorate.votes for engine in lab.live()))

    run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("then", ["a voter dies", "another one is added"])
def test_who_was_granted_a_task_by_a_split_vote_does_not_need_the_same_voters_for_ever(then: str) -> None:
    async def scenario() -> None:
        lab = await lab_of("abcd", "abc")
        lab.network.cut({"b"}, {"a", "c", "d"})
        for name in "ab":
            lab.put("pay", 9.0, FIRST_OF_A, name)
        await lab.sure(lambda: bool(lab.engine("a").executor.running))
        b, task = lab.engine("b"), f"pay/{FIRST_OF_A}"
        epoch = lab.state(task).epoch
        b.ledger.write(Claim(task, b.ledger.stamp(), "b", epoch, b.me.incarnation))
        b.majority.ask(task, epoch)
        lab.network.heal()
        await lab.until(never, 2 * LEASE_S)
        assert {grant.author: grant.claimant for grant in lab.state(task).grants} == {"a": "a", "b": "b", "c": "a"}
        if then == "a voter dies":
            lab.kill("c")
        else:
            assert await change(lab, "add", "d") is None
        await lab.sure(lambda: lab.state(task).done is not None)

    run(scenario)


def test_what_a_slow_replica_was_granted_and_has_not_begun_others_do() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc", "abc")
        a, b, task = lab.engine("a"), lab.engine("b"), f"pay/{FIRST_OF_A}"
        a.claims._may_start = lambda task: False  # type: ignore[method-assign]
        lab.put("pay", 0.0, FIRST_OF_A)
        await lab.sure(lambda: task in a.claims._granted)
        lab.network.slow_peers_s["a"] = 0.7 * LAN.contact_window_s
        await lab.sure(lambda: b.ledger.task(task).done is not None)

    run(scenario)


def test_a_witness_votes_and_runs_nothing() -> None:
    with pytest.raises(ConfigError, match="'w' is a witness, and not in the roster a, b"):
        Replica(payer(), name="w", data="unused", roster=["a", "b"], witness=True)


def test_an_unknown_guard_is_refused() -> None:
    with pytest.raises(ConfigError, match="guard='quorum': use 'available' or 'majority'"):
        new_agent("kevin").task("pay", guard="quorum")  # type: ignore[arg-type]
