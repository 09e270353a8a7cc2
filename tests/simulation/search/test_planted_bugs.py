"""The search notices when one part of the rule of one history is removed, and other planted bugs."""

import pytest
from msgspec.structs import replace
from tests.simulation.history.bugs import answer_before_the_cancellation_is_stored
from tests.simulation.search.plans import Heal, Kind, Place
from tests.simulation.search.services import ServiceSink
from tests.simulation.search.trials import Subject, new_among

from actonce.features.effects.api import Post
from actonce.features.replay.memory.reads import Reads
from actonce.guards.majority import Majority
from actonce.guards.quorums import Quorums
from actonce.tasks.replication import commits
from actonce.tasks.replication.commits import Commits
from actonce.tasks.replication.sealing import Sealing
from actonce_crdt.entries import reencode

TRIALS_MAX = 40


def no_seals(patch):
    patch.setattr(Sealing, "is_due", lambda self, task, epoch: False)


def no_proposals(patch):
    patch.setattr(Commits, "proposes", lambda self, spec: False)


def no_wait_for_the_majority(patch):
    patch.setattr(Commits, "_publish_when_committed", Commits._publish_all)


def no_inherited_proposals(patch):
    patch.setattr(commits, "due_proposals", lambda state, task: [])


def new_stamps(patch):
    publish = Commits._publish

    def restamp(self, staged):
        if staged.parts[0].author != self._ledger.name:
            staged.records[:] = [replace(record, stamp=self._ledger.stamp()) for record in staged.records]
            staged.body.entries[:] = map(reencode, staged.records)
        publish(self, staged)

    patch.setattr(Commits, "_publish", restamp)


def cut_at_a_call(plan, point):
    is_cut = plan.first.kind in (Kind.CUT, Kind.OFFLINE)
    return point.place is Place.CALL and point.is_holder and is_cut and not plan.cancel


def two_takeovers(plan, point):
    return cut_at_a_call(plan, point) and plan.heal is Heal.SUCCESSOR and plan.second


def cut_after_a_write(plan, point):
    is_cut = plan.first.kind is Kind.CUT and plan.first.reach is not None and plan.heal is not Heal.EARLY
    return point.place is Place.WRITE and point.is_holder and is_cut and not plan.cancel


def at(place):
    return lambda plan, point: point.place is place and not plan.cancel


def wrong_kinds(subject, trials):
    """Return the kinds of new findings in the first trial that has any, and in which all work has ended."""
    findings = (new_among(subject.findings(trial)) for trial in trials if not trial.breakdowns)
    return {finding.kind for finding in next(filter(None, findings), ())}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("remove_part", "program", "is_wanted"),
    [
        (no_seals, 243, two_takeovers),
        (no_proposals, 631, cut_at_a_call),
        (no_wait_for_the_majority, 631, cut_at_a_call),
        (no_inherited_proposals, 536, cut_after_a_write),
        (new_stamps, 536, cut_after_a_write),
    ],
)
def test_the_search_finds_a_wrong_history(remove_part, program, is_wanted, catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc")
        return wrong_kinds(subject, subject.trials_where(is_wanted, TRIALS_MAX))

    remove_part(bug_patch)
    catch(program, shows_bug)


@pytest.mark.slow
def test_a_quorum_that_is_one_too_small_is_caught(catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", uneven=True)
        return wrong_kinds(subject, subject.trials_where(cut_at_a_call, 6))

    needed, kept = Quorums._peers_needed, Majority._count_kept
    bug_patch.setattr(Quorums, "_peers_needed", lambda self: needed(self) - 1)
    bug_patch.setattr(Majority, "_count_kept", lambda *given: kept(*given) + 1)
    bug_patch.setattr(Majority, "is_kept_by", lambda *given: True)
    catch(6, shows_bug)


@pytest.mark.slow
def test_an_answer_to_a_handler_before_its_cancellation_is_stored_is_caught(catch, bug_patch):
    def shows_bug(seed):
        subject = Subject.draw(seed, members="abc", slow_disks=True)
        return "false answer" in wrong_kinds(subject, [subject.without_faults])

    answer_before_the_cancellation_is_stored(bug_patch)
    catch(3, shows_bug)


def kinds_on_one_replica(seed, place):
    subject = Subject.draw(seed, members="a")
    return wrong_kinds(subject, subject.trials_where(at(place), 6))


@pytest.mark.slow
def test_a_lookup_that_misses_a_post_is_caught(catch, bug_patch):
    async def find_nothing(*_):
        return None

    bug_patch.setattr(Post, "_control_absence", find_nothing)  # it would keep the doubt open
    bug_patch.setattr(ServiceSink, "lookup", find_nothing)
    catch(401, lambda seed: "posts" in kinds_on_one_replica(seed, Place.ACTION))


@pytest.mark.slow
def test_a_lookup_that_is_trusted_too_early_is_caught(catch, bug_patch):
    bug_patch.setattr(Post, "quiet_s", 0.0)
    catch(401, lambda seed: "effects" in kinds_on_one_replica(seed, Place.ACTION))


def test_a_rerun_without_recorded_versions_is_caught(catch, bug_patch):
    bug_patch.setattr(Reads, "version", lambda *_, **__: None)
    catch(335, lambda seed: "lost" in kinds_on_one_replica(seed, Place.STATEMENT))
