"""Which voters confirm that an update is on their disk: as few as a majority needs, and others when those fail."""

from collections import Counter
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.guards.keepers import ASK_ALL_S, Keepers
from actonce.mesh.peer_metadata import PeerMetadata
from actonce.mesh.wire.messages import decode
from actonce_transports import ABOUT_BYTES_MAX

STEPS = 20
SLOW_S = 0.04


def stepper():
    agent = new_agent("kevin")

    async def nothing():
        pass

    @agent.task("work", guard="majority")
    async def work(ctx, steps):
        for number in range(steps):
            await ctx.step(f"step {number}", nothing)

    return agent


async def voters(names="abc"):
    lab = Lab(stepper(), names, roster=tuple(names))
    lab.wait_s = 10.0
    await lab.form()
    await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
    await lab.lapse(ASK_ALL_S)
    await seconds_of_work(lab, "first")
    return lab


async def seconds_of_work(lab, prefix, name="a"):
    """Run a task that this replica owns."""
    key = next(
        key for key in (f"{prefix}{n}" for n in range(99)) if lab.engine(name).claims.owns(f"work/{key}", "work")
    )
    began = lab.loop.time()
    assert await lab.outcome("work", STEPS, key, name) == (True, None)
    return lab.loop.time() - began


def count_messages(lab):
    """By sender and type, from now on."""
    sent = Counter()
    lab.network.inspect = lambda process, frame: sent.update([(process.name, type(decode(frame)).__name__)])
    return sent


def keeper_of_a(lab):
    peers = lab.engine("a").membership.peers
    return max(peers, key=lambda name: peers[name].kept)


@pytest.mark.parametrize(("names", "needed"), [("abc", 1), ("abcde", 2)])
def test_a_step_is_confirmed_by_as_few_voters_as_a_majority_needs(names, needed):
    async def scenario():
        lab = await voters(names)
        sent = count_messages(lab)
        await seconds_of_work(lab, "counted")
        replies = Counter(kind for (name, kind) in sent.elements() if name != "a")
        assert needed * STEPS <= replies["Kept"] < needed * STEPS + len(names)
        assert replies["Kept"] + replies["Ack"] < (len(names) - 1) * (STEPS + 2 + len(names))

    run(scenario)


def test_a_voter_whose_disk_becomes_slow_is_no_longer_asked():
    async def scenario():
        lab = await voters()
        lab.nodes[keeper_of_a(lab)].disk.sync_s = (SLOW_S, SLOW_S)
        await lab.lapse(ASK_ALL_S)
        assert await seconds_of_work(lab, "later") < STEPS * SLOW_S / 4

    run(scenario)


@pytest.mark.parametrize("asks_others", [True, False], ids=["as it is", "planted"])
def test_a_step_does_not_wait_for_a_keeper_whose_disk_hangs(asks_others, monkeypatch):
    if not asks_others:
        monkeypatch.setattr(Keepers, "lack", lambda self, clock: None)

    async def scenario():
        lab = await voters()
        lab.nodes[keeper_of_a(lab)].disk.sync_s = (1.0, 1.0)
        assert (await seconds_of_work(lab, "later") < 0.5) is asks_others

    run(scenario)


@pytest.mark.parametrize("holder", ["a", "b"])
def test_a_peer_that_does_not_announce_requests_gets_none_and_all_its_confirmations(holder, monkeypatch):
    """Replica b stands for release 0.5.0, which never asks."""
    encode, choose = PeerMetadata.encode, Keepers.choose

    def announced(self):
        return encode(replace(self, keeps_on_request=False) if "journal-b" in self.journal else self)

    def chosen(self, *, asks_all):
        return choose(self, asks_all=asks_all or self._electorate.me[0] == "b")

    monkeypatch.setattr(PeerMetadata, "encode", announced)
    monkeypatch.setattr(Keepers, "choose", chosen)

    async def scenario():
        lab = await voters()
        lab.kill("c")
        await lab.sure(lab.is_formed)
        sent = count_messages(lab)
        assert await seconds_of_work(lab, "later", holder) < 0.5
        assert {kind for _, kind in sent}.isdisjoint({"GuardedAppend", "AskKept"})

    run(scenario)


def test_an_agent_whose_kinds_just_fit_the_handshake_leaves_the_announcement_out():
    async def scenario():
        plain = replace((await Lab(stepper()).form()).metadata, keeps_on_request=False, kinds={"k" * 300: ""})
        full = replace(plain, kinds={"k" * (300 + ABOUT_BYTES_MAX - len(plain.encode())): ""})
        assert PeerMetadata.decode(replace(full, keeps_on_request=True).encode()) == full

    run(scenario)
