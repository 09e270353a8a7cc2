"""Which voters confirm that an update is on their disk: as few as a majority needs, and others when those fail."""

from collections import Counter
from dataclasses import replace

import pytest
from tests.runtime.harness import Lab, run
from tests.simulation.guards.stepping import STEPS, count_messages, keeper_of_a, seconds_of_work, stepper, voters

from actonce.guards.keepers import ASK_ALL_S, Keepers
from actonce.mesh.peer_metadata import PeerMetadata
from actonce_transports import ABOUT_BYTES_MAX

SLOW_S = 0.04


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
    """Replica b never asks, and its metadata lacks the announcement."""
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
        plain = replace((await Lab(stepper()).form()).metadata, keeps_on_request=False, code={}, kinds={"k" * 300: ""})
        full = replace(plain, kinds={"k" * (300 + ABOUT_BYTES_MAX - len(plain.encode())): ""})
        assert PeerMetadata.decode(replace(full, keeps_on_request=True).encode()) == full

    run(scenario)
