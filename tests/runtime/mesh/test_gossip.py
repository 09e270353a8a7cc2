"""What flows over links: push, acknowledgement, anti-entropy, chunks, refusals."""

from dataclasses import dataclass, replace
from typing import Any

import pytest
from tests.runtime.echo_agent import make_agent
from tests.runtime.harness import Lab, run, turns

from actonce.core.ownership import View
from actonce.core.settings import INLINE_BYTES_LIMIT, LAN
from actonce.facade.status.reporting import degraded
from actonce.mesh.catch_up import Settled
from actonce.mesh.discovery import PEERS_MAX
from actonce.mesh.followers.link_router import LinkRouter
from actonce.mesh.gossip import Gossip
from actonce.mesh.session import CHUNK_BYTES
from actonce.mesh.wire.envelopes import Envelope, Kind, seal
from actonce.mesh.wire.messages import Ask, Chunk, Push, encode
from actonce_crdt import Document
from actonce_transports import ABOUT_BYTES_MAX, FRAME_BYTES_MAX, NAME_BYTES_MAX, End, Identity


@dataclass
class Silent:
    """A link on which nobody answers."""

    peer: Identity
    address: str = ""
    host: str = ""
    dialed: bool = False
    queued_bytes: int = 0

    def send(self, frame: bytes) -> bool:
        return True

    def close(self, goodbye: bool = True) -> None:
        """It is not there anyway."""


async def lab_of(names: str) -> Lab:
    lab = Lab(make_agent(), names)
    await lab.form()
    return lab


def test_a_late_joiner_gets_everything_in_chunks_where_it_must() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        lab.start("a", new=True)
        for index in range(20):
            lab.put("echo", str(index) * (INLINE_BYTES_LIMIT // 3), key=f"k{index}")
        await lab.sure(lambda: not lab.engine("a").claims.open)
        assert len(lab.engine("a").ledger.document.diff({})) > FRAME_BYTES_MAX
        lab.start("b")
        await lab.sure(lab.converged)
        assert lab.engine("b").gossip.counts["refused"] == 0

    run(scenario)


def test_what_a_lost_push_carried_is_asked_for() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        a, b = lab.engine("a"), lab.engine("b")
        line = a.gossip.sessions.pop("b")  # one push finds no link
        lab.put("echo", 1)
        await lab.sure(lambda: a.ledger.durable_clock == a.ledger.next_clock > 0)
        a.gossip.sessions["b"] = line
        lab.put("echo", 2, key="k2")
        await lab.sure(lab.converged)
        assert b.gossip.counts["gaps"] + b.gossip.counts["asks"] >= 2
        await lab.sure(lambda: not a.claims.open and not b.claims.open)

    run(scenario)


def test_two_replicas_that_never_meet_hear_through_a_third() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc")
        lab.network.cut({"a"}, {"c"})
        lab.put("echo", 1)
        await lab.sure(lambda: "echo/k" in lab.engine("c").ledger.state.tasks)

    run(scenario)


@pytest.mark.parametrize(
    "frame",
    [
        b"",
        b"\xff",
        encode(Push(b"\x01\x01\x02\x00\x00\x00\x00")),
        encode(Ask(b"\xff\xff\xff\xff\xff")),
        encode(Chunk(0, 1, encode(Chunk(0, 1, b"x")))),
        encode(Chunk(0, 1, b"\xff")),
    ],
    ids=["empty", "no message", "hostile update", "hostile state vector", "chunk in a chunk", "no message in a chunk"],
)
def test_bytes_that_no_correct_replica_sends_cost_the_link_and_nothing_else(frame: bytes) -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        a, b = lab.engine("a"), lab.engine("b")
        b.gossip.sessions["a"].link.send(frame)
        await lab.sure(lambda: a.gossip.counts["refused"] == 1)
        assert any("refused a message of b" in text for _, text in a.notes)
        await lab.sure(lambda: "b" in a.gossip.sessions and "a" in b.gossip.sessions)
        assert await lab.outcome("echo", 1) == (True, 1)
        await lab.sure(lab.converged)

    run(scenario)


def test_a_process_that_is_an_older_copy_of_itself_ends() -> None:
    """As after a snapshot of a running machine was restored: others hold what it wrote since."""

    async def scenario() -> None:
        lab = await lab_of("ab")
        a, b = lab.engine("a"), lab.engine("b")
        since = Document("a", a.ledger.client_id)
        since.append([b"known"] * a.ledger.next_clock)
        b.ledger.integrate(since.append([b"forgotten"]).update)
        await lab.sure(lambda: bool(lab.failures))
        assert lab.failures[0].startswith("a: b holds entries of this process that it does not know: its machine was")
        assert a.gate.shut

    run(scenario)


@pytest.mark.parametrize(
    "envelope",
    [
        Envelope(Kind.OPEN, "c", "a", 1, 0, bytes(ABOUT_BYTES_MAX + 1)),
        Envelope(Kind.DATA, "\u00e4" * NAME_BYTES_MAX, "a", 1, 0, b""),
        Envelope(Kind.DATA, "c", "\u00e4" * NAME_BYTES_MAX, 1, 0, b""),
    ],
    ids=["too much about it", "a name of too many bytes", "a target of too many bytes"],
)
def test_an_envelope_that_no_correct_replica_sends_costs_the_link(envelope: Envelope) -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        a, b = lab.engine("a"), lab.engine("b")
        b.gossip.sessions["a"].link.send(seal(envelope))
        await lab.sure(lambda: any("refused an envelope of b" in text for _, text in a.notes))
        await lab.sure(lambda: "b" in a.gossip.sessions)

    run(scenario)


def test_the_rest_of_a_message_whose_start_was_lost_is_dropped() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        b = lab.engine("b")
        whole = encode(Push(b"\x00\x00"))
        for index, count, part in [(1, 2, b"lost"), (0, 3, b"x"), (2, 3, b"y"), (0, 2, whole[:2]), (1, 2, whole[2:])]:
            b.gossip.sessions["a"].link.send(encode(Chunk(index, count, part)))
        assert await lab.outcome("echo", 1) == (True, 1)
        assert lab.engine("a").gossip.counts["refused"] == 0

    run(scenario)


def test_one_frame_holds_one_chunk() -> None:
    assert len(encode(Chunk(2**16, 2**16 + 1, bytes(CHUNK_BYTES)))) <= FRAME_BYTES_MAX


def test_strangers_and_doubles_are_refused_with_a_reason() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        gossip, about = lab.engine("a").gossip, lab.engine("b").metadata
        other = Lab(make_agent("ada"), "b")
        stranger = other.start("b", new=True)

        def accept(name: str, data: bytes) -> str | None:
            return gossip.accept(Identity(name, data), False)

        assert accept("b", about.encode()) is None, "the same process may link again"
        assert accept("x", b"nonsense") == "the peer speaks another protocol, or another version of this one"
        assert accept("a\x1b[2J", about.encode()) == r"'a\x1b[2J' cannot name a replica"
        assert accept("b", stranger.metadata.encode()) == "this is agent 'kevin', not 'ada'"
        assert str(accept("a", about.encode())).startswith("name taken: another live replica is called 'a'")
        double = lab.engine("a").metadata
        assert str(accept("b", double.encode())).startswith("name taken: a replica called 'b' with")
        for copy in (replace(about, client=about.client + 1), replace(about, incarnation=about.incarnation - 1)):
            assert str(accept("b", copy.encode())).startswith("name taken: 'b' was started elsewhere since")
        assert accept("b", replace(about, incarnation=about.incarnation + 1, client=1).encode()) is None

    run(scenario)


def test_a_name_that_is_taken_stops_the_newcomer() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        lab.start("a")
        lab.engine("a").gossip.dial_failed("b", _denied(), "name taken: another live replica is called 'a'")
        assert lab.failures == [
            "a: b says: name taken: another live replica is called 'a'. "
            "Choose another --name, or stop the other replica."
        ]
        assert lab.engine("a").gate.shut

    run(scenario)


def test_a_name_that_is_taken_elsewhere_does_not_stop_who_is_at_work() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        lab.engine("a").gossip.dial_failed("x", _denied(), "name taken: another live replica is called 'a'")
        assert lab.failures == []
        assert not lab.engine("a").gate.shut

    run(scenario)


def test_of_two_live_replicas_with_one_name_the_later_one_stops() -> None:
    """The first one is at work alone, and dials an address at which somebody started another by mistake."""

    async def scenario() -> None:
        lab = await lab_of("a")
        a = lab.engine("a")
        for other, stops in ((a.me.incarnation + 1, False), (a.me.incarnation - 1, True)):
            double = Identity("a", replace(a.metadata, journal="other", incarnation=other).encode())
            a.gossip.dial_failed("x", _denied(), str(a.gossip.accept(double, True)))
            assert bool(lab.failures) == stops

    run(scenario)


def test_who_is_left_does_not_stop_because_it_refuses_another() -> None:
    """Of b the disk and the clock were set back."""

    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        disk = lab.nodes["b"].disk
        disk.incarnation = 9
        a = await lab.form()
        lab.kill("b")
        await lab.sure(lambda: a.membership.view.members == {a.me})
        disk.incarnation = 0
        lab.start("b")
        await lab.sure(lambda: "b" in a.views.denials)
        assert lab.failures == []
        assert await lab.outcome("echo", 1) == (True, 1)

    run(scenario)


def _denied() -> Any:
    from actonce_transports import Reach

    return Reach.DENIED


def test_a_denial_is_noted_once() -> None:
    async def scenario() -> None:
        lab = await lab_of("a")
        engine = lab.engine("a")
        for _ in range(3):
            engine.gossip.dial_failed("x", _denied(), "wrong secret")
        assert [text for _, text in engine.notes if "secret" in text] == ["x refused us: wrong secret"]
        assert engine.views.denials == {"x": "wrong secret"}

    run(scenario)


def test_addresses_that_others_know_are_dialed_and_the_newest_ones_count() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        discovered, transport = lab.engine("a").gossip.discovery, lab.world().transport
        discovered.named(["b"])  # linked, so it keeps its place
        discovered.named(f"h{index}" for index in range(2 * PEERS_MAX))
        assert len(discovered.known) == PEERS_MAX
        assert "b" in discovered.known
        assert f"h{PEERS_MAX}" not in transport.dialing
        assert f"h{2 * PEERS_MAX - 1}" in transport.dialing
        discovered.named([f"h{PEERS_MAX + 1}", "new"])
        assert f"h{PEERS_MAX + 1}" in transport.dialing, "it was named just now"
        assert f"h{PEERS_MAX + 2}" not in transport.dialing

    run(scenario)


@pytest.mark.slow
def test_a_replica_that_comes_back_elsewhere_is_not_looked_for_where_it_was() -> None:
    async def scenario() -> None:
        lab = await lab_of("ab")
        a = lab.engine("a")
        discovered, transport = a.gossip.discovery, lab.world().transport
        here, times = a.gossip.sessions["b"].metadata, 3 * PEERS_MAX
        for number in range(1, times):
            address = f"10.0.{number // 256}.{number % 256}:1"
            there = replace(here, address=address, incarnation=here.incarnation + number)
            discovered.named([there.address])
            a.gossip.link_up(Silent(Identity("b", there.encode())))
        assert list(discovered.known) == [there.address]
        assert transport.dialing == {"b", there.address}, "the user gave the former"
        a.gossip.link_up(Silent(Identity("c", there.encode())))
        back = replace(there, address="b", incarnation=there.incarnation + 1)
        a.gossip.link_up(Silent(Identity("b", back.encode())))
        assert there.address in transport.dialing, "now c is there"

    run(scenario)


@pytest.mark.parametrize("at_once", [False, True])
def test_two_that_joined_a_dead_one_find_each_other_after_they_were_restarted(at_once: bool) -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "abc")
        for node in lab.nodes.values():
            node.join = ("a",)

        def together() -> bool:
            b, c = lab.live()
            return b.membership.view.members == c.membership.view.members == {b.me, c.me}

        await lab.form()
        lab.kill("a")
        await lab.sure(together)
        for names in ["bc"] if at_once else ["b", "c"]:
            for name in names:
                lab.kill(name)
            for name in names:
                lab.start(name)
            await lab.sure(together)
            assert Settled.ALONE not in [engine.membership.settled for engine in lab.live()]

    run(scenario)


@pytest.mark.slow
@pytest.mark.modes(guard="available")  # under the guard, a majority may act without the others
def test_replicas_with_a_new_secret_wait_until_all_have_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever refuses them lives. They must not act beside it, however long that takes."""
    secrets, accept = dict.fromkeys("abc", "old"), LinkRouter.accept

    def refuse(front: LinkRouter, peer: Identity, dialed: bool) -> str | None:
        same = secrets[peer.name] == secrets[front._dissemination.me.name]
        return accept(front, peer, dialed) if same else "wrong secret"

    monkeypatch.setattr(LinkRouter, "accept", refuse)

    async def scenario() -> None:
        lab = await lab_of("abc")
        for name, acting in (("a", "bc"), ("b", "c"), ("c", "abc")):
            await lab.leave(name)
            secrets[name] = "new"
            lab.start(name)
            await lab.until(lambda: False, lab.settings.start_alone_after_s + 5)
            assert [engine.me.name for engine in lab.live() if engine.membership.settled] == list(acting)
            told = " ".join(degraded(lab.engine(name)))
            kept_out = "c refuses this replica: wrong secret. " in told and "does not start alone" in told
            assert kept_out == (name != "c")
        assert len(lab.engine("a").membership.view.members) == 3

    run(scenario)


def test_an_idle_mesh_says_little() -> None:
    async def scenario() -> None:
        lab = await lab_of("abc")
        before = lab.network.frames
        await lab.until(lambda: False, 10.0)
        per_link_and_s = (lab.network.frames - before) / 10 / 6
        assert per_link_and_s <= 1.2 / lab.settings.heartbeat_s
        await turns()

    run(scenario)


def test_a_link_that_comes_up_while_we_notice_that_we_slept(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulator, seeds 1684 and others: to settle anew is announced on all links, this one included."""

    async def scenario() -> None:
        lab = await lab_of("ab")
        a, b = lab.engine("a"), lab.engine("b")
        link = a.gossip.sessions["b"].link
        a.gossip.link_down(link, End.LOST)
        del a.membership.peers["b"]
        a.membership.view = View(a.membership.view.number, frozenset({a.me}))
        monkeypatch.setattr(a.membership, "observe_clock", lambda now: a.gossip.announce())
        a.gossip.link_up(link)
        assert a.membership.peers["b"].member == b.me

    run(scenario)


async def catching_up_s(monkeypatch: pytest.MonkeyPatch) -> float:
    """How long c lacks a task whose push a replica had sent only to b when it was killed."""
    lab = await lab_of("abc")
    await lab.lapse(1.0)
    a = lab.engine("a")
    key = next(key for key in "klmnopq" if a.claims.owns(f"echo/{key}", "echo"))
    monkeypatch.setattr(a.gossip.sessions["c"].link, "send", lambda frame: True)
    lab.put("echo", key=key)
    await lab.sure(lambda: "b" in lab.knows_outcome(f"echo/{key}"))
    assert "c" not in lab.knows_outcome(f"echo/{key}")
    lab.kill("a")
    killed_at = lab.loop.time()
    await lab.sure(lambda: "c" in lab.knows_outcome(f"echo/{key}"))
    return lab.loop.time() - killed_at


def test_the_last_push_of_a_dead_replica_is_asked_for_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(catching_up_s, monkeypatch) < LAN.heartbeat_s / 2


def test_a_takeover_waits_for_anti_entropy_without_that_rule(
    bug_patch: pytest.MonkeyPatch, monkeypatch: pytest.MonkeyPatch
) -> None:
    bug_patch.setattr(Gossip, "_has_lost_push", lambda self, peer: False)
    assert run(catching_up_s, monkeypatch) >= LAN.ask_again_s
