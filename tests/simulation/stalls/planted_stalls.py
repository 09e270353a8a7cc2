"""Deliberate bugs in the handling of stalled, slow and cut-off replicas, each with the scenario that must fail."""

import math
from functools import partial

from tests.simulation.stalls import stalling

import actonce.mesh.membership
from actonce.guards.majority import Majority
from actonce.mesh.catch_up import may_have_acted_alone
from actonce.mesh.condition import Condition
from actonce.mesh.membership import Membership
from actonce.model.run import Run
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.intake.submissions import Intake
from actonce.tasks.poison.watchdog import Watchdog
from actonce.tasks.replication.barrier import ReplicationBarrier


def journal_not_watched(patch):
    patch.setattr(Watchdog, "_judge_journal", lambda self, passed_s: Condition.HEALTHY)


def blobs_not_watched(patch):
    patch.setattr(Watchdog, "_judge_blobs", lambda self, passed_s: Condition.HEALTHY)


def loop_not_watched(patch):
    patch.setattr(Watchdog, "_judge_loop", lambda self, passed_s: Condition.HEALTHY)


def own_disk_not_tested(patch):
    patch.setattr(Membership, "suspects_a_peer", False)


def readmitted_while_stalled(patch):
    admissible = Membership._admissible

    def blind(self, peer, now):
        peer.needs_us_since = math.inf
        return admissible(self, peer, now)

    patch.setattr(Membership, "_admissible", blind)


def unstarted_runs_kept(patch):
    patch.setattr(Claims, "_hand_over_unstarted", lambda self: None)


def started_runs_handed_over(patch):
    patch.setattr(Run, "take_start", lambda self: True)


def timeouts_ignored(patch):
    patch.setattr(Watchdog, "_longest_timeout_s", lambda self: 60.0)


def distant_member_goes_on_alone(patch):
    patch.setattr(actonce.mesh.membership, "may_have_acted_alone", lambda *known: may_have_acted_alone(*known[:-1]))


def posts_skip_the_distant_member(patch):
    patch.setattr(
        ReplicationBarrier, "when_replicated", lambda self, clock, run, reply: self.when_safe_nearby(run, reply)
    )


def minority_takes_turns(patch):
    patch.setattr(Majority, "is_cut_off", lambda self: False)


def acknowledged_by_those_who_remain(patch):
    """Only the writing of a turn is checked."""

    def acknowledge(self, submitted, kind, reply):
        self._confirmations.when_read_by_all(
            self._ledger.client_id, self._ledger.durable_clock, lambda: reply(submitted)
        )

    patch.setattr(Intake, "_acknowledge", acknowledge)


SCENARIOS = (
    (own_disk_not_tested, partial(stalling.all_disks_pause, 12.0)),
    (readmitted_while_stalled, stalling.one_disk_is_very_slow),
    (unstarted_runs_kept, stalling.a_handler_blocks_its_loop),
    (started_runs_handed_over, stalling.a_handler_blocks_its_loop),
    (timeouts_ignored, stalling.a_handler_blocks_its_loop),
    (distant_member_goes_on_alone, stalling.near_replicas_die_after_a_step),
    (posts_skip_the_distant_member, stalling.near_replicas_are_lost_after_a_post),
    (minority_takes_turns, partial(stalling.a_guarded_turn_on_a_minority, 3.0)),
    (minority_takes_turns, stalling.sources_on_a_minority),
    (acknowledged_by_those_who_remain, partial(stalling.a_guarded_turn_on_a_minority, 0.0)),
)
LONG_WAITS = ((blobs_not_watched, 3), (journal_not_watched, 5), (loop_not_watched, 7))
"""Each with a seed of `stall_seeds` in which the checker of the longest wait catches it."""
