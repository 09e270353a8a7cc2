"""What a person has to look into is named, with what to do; and no longer once it is over."""

from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.guards.paying import change, lab_of
from tests.runtime.harness import Lab, run, turns

from actonce.core.placement import Traits
from actonce.core.settings import LAN
from actonce.facade.status import reporting
from actonce.facade.status.health import DENIAL_S, troubles
from actonce.model.agent import Agent
from actonce.model.writes import Revision
from actonce.tasks.control_state import Target
from actonce_crdt import Delta, Done, Task, pack_value

HOUR_S = 3600.0


def an_agent() -> Agent:
    agent = new_agent("kevin")

    @agent.task("noop")
    async def noop(ctx: object, payload: object) -> None: ...

    return agent


async def formed(names: str) -> Lab:
    lab = Lab(an_agent(), names)
    await lab.form()
    return lab


@pytest.mark.modes(guard="available")
def test_the_minority_says_so_until_it_is_over() -> None:
    async def scenario() -> None:
        lab = await formed("abc")
        assert [list(troubles(engine)) for engine in lab.live()] == [[]] * 3
        lab.network.cut({"a", "b"}, {"c"})
        assert await lab.until(lambda: bool(list(troubles(lab.engine("c")))), 3.0)
        await lab.until(lambda: False, LAN.suspicion_s + LAN.grace_s)
        [fact] = troubles(lab.engine("c"))
        assert fact.startswith("2 of 3 replicas are unreachable: a, b. If they are still up, unguarded tasks may run ")
        for name in "ab":
            [fact] = troubles(lab.engine(name))
            assert fact.startswith("1 of 3 replicas is unreachable: c. ")
        lab.network.heal()
        assert await lab.until(lambda: not any(list(troubles(engine)) for engine in lab.live()), 10.0)

    run(scenario)


def test_who_left_on_purpose_is_not_missed_and_the_dead_are() -> None:
    async def scenario() -> None:
        lab = await formed("ab")
        await lab.leave("b")
        await lab.sure(lambda: len(lab.engine("a").membership.view.members) == 1)
        assert list(troubles(lab.engine("a"))) == []
        lab = await formed("ab")
        lab.kill("b")
        await lab.sure(lambda: len(lab.engine("a").membership.view.members) == 1)
        [fact] = troubles(lab.engine("a"))
        assert fact.startswith("1 of 2 replicas is unreachable: b. ")

    run(scenario)


def test_the_dead_are_not_missed_once_others_have_taken_their_places() -> None:
    """As containers do, each under a name of its own."""

    async def scenario() -> None:
        lab = Lab(an_agent(), "abcd")
        engine = lab.start("a", new=True)

        async def sees(*names: str) -> None:
            await lab.sure(lambda: {member.name for member in engine.membership.view.members} == {"a", *names})
            await lab.sure(lambda: all(one.membership.act_until() > one.world.now() for one in lab.live()))

        for name in "bcd":
            lab.start(name)
            await sees(name)
            assert list(troubles(engine)) == []
            lab.kill(name)
            await sees()
        [fact] = troubles(engine)
        assert fact.startswith("1 of 2 replicas is unreachable: d. ")

    run(scenario)


@pytest.mark.parametrize("offset_s", [HOUR_S, -HOUR_S])
def test_a_clock_an_hour_off_is_named_by_those_whose_clock_is_behind(offset_s: float) -> None:
    async def scenario() -> None:
        lab = await formed("abc")
        lab.skew("b", offset_s)
        for name in "abc":
            await lab.outcome("noop", key=name, name=name)
        await lab.sure(lab.converged)
        told = {name: [fact.partition(".")[0] for fact in troubles(lab.engine(name))] for name in "abc"}
        if offset_s > 0:
            fact = "stamps of b are 60 minutes ahead of the local clock"
            assert told == {"a": [fact], "b": [], "c": [fact]}
            lab.skew("a", HOUR_S)
            assert list(troubles(lab.engine("a"))) == []
        else:
            assert set(told["b"]) <= {f"stamps of {name} are 60 minutes ahead of the local clock" for name in "ac"}
            assert told["b"]
            assert not told["a"] + told["c"]

    run(scenario)


def test_a_clock_that_went_back_is_seen_at_the_start() -> None:
    async def scenario() -> None:
        lab = await formed("a")
        await lab.outcome("noop")
        lab.kill("a")
        lab.skew("a", -2 * HOUR_S)
        lab.start("a")
        [fact] = [fact for fact in troubles(lab.engine("a")) if "clock" in fact]
        assert fact.startswith("the local clock is 2 hours behind the stamps in this replica's journal")

    run(scenario)


def test_two_live_replicas_with_one_name_are_named_while_it_lasts() -> None:
    async def scenario() -> None:
        lab = await formed("ab")
        engine = lab.engine("a")
        engine.views.denied("10.0.0.7:7420", "name taken: another live replica is called 'a'")
        [fact] = troubles(engine)
        assert fact.startswith(
            "10.0.0.7:7420 refuses this replica: name taken: another live replica is called 'a'. Only one"
        )
        engine.views.denied("10.0.0.8:7420", "wrong secret")
        assert len(list(troubles(engine))) == 1
        await lab.until(lambda: False, DENIAL_S + 1)
        assert list(troubles(engine)) == []

    run(scenario)


def test_a_region_that_nobody_is_in() -> None:
    def regional() -> Agent:
        agent = an_agent()

        @agent.task("report", placement="region=eu", stand_in_after="20s")
        async def report(ctx: object, payload: object) -> None: ...

        return agent

    async def scenario() -> None:
        lab = Lab(regional(), "ab")
        lab.nodes["b"].traits = Traits(region="eu")
        await lab.form()
        assert [list(troubles(engine)) for engine in lab.live()] == [[], []]
        await lab.leave("b")
        await lab.sure(lambda: len(lab.engine("a").membership.view.members) == 1)
        [fact] = troubles(lab.engine("a"))
        assert fact.startswith(
            "no replica is in region 'eu', the home of 'report'. Other replicas take its tasks after 20 s."
        )

    run(scenario)


def test_a_kind_that_replicas_place_differently() -> None:
    async def scenario() -> None:
        lab = await formed("ab")
        peer = lab.engine("a").membership.peers["b"]
        assert peer.metadata is not None
        peer.metadata = replace(peer.metadata, kinds={"noop": "primary"})
        [fact] = troubles(lab.engine("a"))
        assert fact.startswith("replicas disagree on the placement of 'noop': primary and spread. Only tasks that")

    run(scenario)


def test_a_placement_that_only_a_later_version_knows_stops_nobody() -> None:
    async def scenario() -> None:
        lab = await formed("ab")
        engine = lab.engine("a")
        peer = engine.membership.peers["b"]
        assert peer.metadata is not None
        peer.metadata = replace(peer.metadata, kinds={"noop": "by moon"})
        engine.membership.version += 1
        for key in "123456":
            lab.put("noop", key=key)
        await lab.sure(lambda: not engine.claims.open)
        [fact] = troubles(engine)
        assert fact.startswith("replicas disagree on the placement of 'noop': by moon and spread. ")

    run(scenario)


def test_a_kind_that_nobody_has_a_handler_for_is_named_while_its_tasks_wait() -> None:
    async def scenario() -> None:
        lab = await formed("a")
        engine = lab.engine("a")
        engine.ledger.write(Task("new/k", engine.ledger.stamp(), "a", "new", pack_value(None)))
        await turns()
        [fact] = troubles(engine)
        assert fact.startswith("no live replica has a handler for kind 'new'. 1 tasks wait")
        engine.ledger.write(Done("new/k", engine.ledger.stamp(), "a", 1, True, pack_value(None), ""))
        await turns()
        assert not list(troubles(engine))

    run(scenario)


def test_a_source_that_was_renamed_is_no_trouble_and_nothing_to_be_done() -> None:
    async def scenario() -> None:
        lab = await formed("a")
        engine = lab.engine("a")
        engine.ledger.write(Task("poll:old", engine.ledger.stamp(), "a", "poll:old", pack_value(None)))
        await turns()
        assert not list(troubles(engine))
        assert engine.control.open_tasks(Target()) == 0
        said: list[str] = []
        engine.commands.cancel("poll:old", said.append)
        await lab.sure(lambda: said == ["cancelled"])

    run(scenario)


def test_a_document_that_is_nearly_too_large_to_be_handed_over() -> None:
    async def scenario() -> None:
        lab = await formed("a")
        ledger = lab.engine("a").ledger
        ledger.snapshot_bytes = (128 << 20) - 1
        assert not list(troubles(lab.engine("a")))
        ledger.snapshot_bytes += 1
        [fact] = troubles(lab.engine("a"))
        assert fact.startswith("the document uses 128 of at most 256 MiB")

    run(scenario)


def test_a_document_that_has_nearly_used_up_its_ids() -> None:
    async def scenario() -> None:
        lab = await formed("a")
        document = lab.engine("a").ledger.document
        document.limits = replace(document.limits, known_clients_max=10)
        document._apply(tuple(Delta(client, "z", 0, 1, 0, 1, (), b"") for client in range(1, 7)))
        assert not list(troubles(lab.engine("a")))
        document._apply((Delta(7, "z", 0, 1, 0, 1, (), b""),))
        [fact] = troubles(lab.engine("a"))
        assert fact.startswith("the document holds 8 of at most 10 process ids. At the limit, a restarted replica")
        assert "import --renew`" in fact

    run(scenario)


def test_memory_that_is_nearly_full_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce_crdt.texts.CLIENTS_MAX", 1)

    async def scenario() -> None:
        lab = await formed("a")
        engine = lab.engine("a")
        assert not list(troubles(engine))
        engine.memory.write([Revision("notes", engine.memory.texts.read("notes"), ("x",), "x")], "")
        [texts] = troubles(engine)
        assert texts.startswith("the edit history of texts in memory is 100% full. At the limit, edits are refused.")
        assert "import --renew`" in texts

    run(scenario)


def test_a_voter_in_whose_place_another_one_has_come_is_said_to_count_still() -> None:
    """Of four voters three are a majority: with one of them gone for good, no other may be away."""

    async def scenario() -> None:
        lab = await lab_of("abcd", "abcd")
        said = (
            "voter c is gone. A majority needs one vote more than it would without it. If it will not return, "
            "run `actonce roster remove c`."
        )
        assert said not in reporting.degraded(lab.engine("a"))
        lab.kill("c")
        await lab.sure(lambda: said in reporting.degraded(lab.engine("a")))
        assert await change(lab, "remove", "c") is None
        await lab.sure(lambda: said not in reporting.degraded(lab.engine("a")))
        lab.kill("d")
        await lab.lapse(2 * LAN.suspicion_s + LAN.grace_s)
        assert not any(fact.startswith("voter ") for fact in reporting.degraded(lab.engine("a")))

    run(scenario)


def test_a_voter_that_left_the_view_and_has_a_link_is_not_said_to_be_gone() -> None:
    """It answers too late, or has begun again and not settled yet."""

    async def scenario() -> None:
        lab = await lab_of("abcd", "abcd")
        engine = lab.engine("a")
        await lab.sure(lambda: engine.electorate.has_majority)
        view = engine.membership.view
        engine.membership.view = replace(view, members=frozenset(one for one in view.members if one.name != "c"))
        assert not any(fact.startswith("voter ") for fact in reporting.degraded(engine))

    run(scenario)
