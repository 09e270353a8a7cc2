"""Deliberate bugs in the ordering of turns, each with the scenario in which the order checker must catch it."""

from msgspec.structs import replace
from tests.simulation.conversations import conversing

import actonce.features.conversations.service
from actonce.core.ownership import Member
from actonce.features.conversations.messages import Messages
from actonce.guards.guard import Guards
from actonce.guards.turn_grants import TurnGrants
from actonce.tasks.claiming.claims import Claims
from actonce.tasks.intake.submissions import Intake
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.replication.confirmed import Confirmations
from actonce.tasks.turns.queues import Stage, TurnQueues


def position_by_the_clock(patch):
    new_turn = TurnQueues.new_turn
    patch.setattr(
        TurnQueues,
        "new_turn",
        lambda self, task, name, stamp: replace(new_turn(self, task, name, stamp), position=stamp),
    )


def acknowledged_by_one_peer(patch):
    patch.setattr(Confirmations, "when_read_by_all", lambda self, client, clock, reply: reply())


def repeat_acknowledged_at_once(patch):
    acknowledge = Intake._acknowledge
    patch.setattr(
        Intake,
        "_acknowledge",
        lambda self, task, kind, reply: acknowledge(self, task, kind, reply) if task.new else reply(task),
    )


def written_before_catching_up(patch):
    patch.setattr(Confirmations, "may_write", lambda self: True)


def claims_of_others_ignored(patch):
    """The owner takes the first turn that nobody else has."""
    stage = TurnQueues._stage

    def only_ours(self, state):
        is_foreign = state.standing is not None and Member(*state.standing.claimant) != self._membership.me
        return Stage.OUTSIDE if is_foreign else stage(self, state)

    patch.setattr(TurnQueues, "_stage", only_ours)


def head_by_position_alone(patch):
    place_of = TurnQueues._place_of
    patch.setattr(
        TurnQueues,
        "_place_of",
        lambda self, task, state: place_of(self, task, state)._replace(stage=Stage.QUEUED, claim_age=0),
    )


def stale_claim_leads(patch):
    place_of = TurnQueues._place_of
    patch.setattr(TurnQueues, "_place_of", lambda self, task, state: place_of(self, task, state)._replace(claim_age=0))


def delegate_starts_at_once(patch):
    patch.setattr(TurnQueues, "needs_sync", lambda self, state: False)


def starts_before_its_claim_is_read(patch):
    delegate_starts_at_once(patch)
    patch.setattr(ReplicationBarrier, "when_safe", lambda self, run, reply: reply())


def items_sorted_by_commit_time(patch):
    patch.setattr(actonce.features.conversations.service, "_positioned", lambda write, turn: write)


def answer_stays_in_the_queue(patch):
    patch.setattr(Messages, "_consume", lambda self, task: None)


def unloaded_turn_leaves_the_queue(patch):
    stage = TurnQueues._stage
    patch.setattr(TurnQueues, "_stage", lambda self, state: Stage.OUTSIDE if state.suspended else stage(self, state))


def guard_skipped(patch):
    patch.setattr(Guards, "of", lambda self, kind: self._guards["available"])


def only_voters(patch):
    """Not a bug under a majority: each replica owns the turns that were submitted to it, and starts without a wait."""
    starts_before_its_claim_is_read(patch)
    is_ours = Claims._is_ours
    patch.setattr(Claims, "owns", lambda self, key, kind: True)
    patch.setattr(
        Claims,
        "_is_ours",
        lambda self, task, kind, state: (
            state.task.author == self._membership.me.name and is_ours(self, task, kind, state)
        ),
    )


def only_the_turn_is_granted(patch):
    only_voters(patch)
    patch.setattr(TurnGrants, "rivals", lambda self, state: [])


PLANTED = (
    (answer_stays_in_the_queue, conversing.yes_is_queued_behind_the_turn_that_waits),
    (unloaded_turn_leaves_the_queue, conversing.unloaded_turn_keeps_the_head_through_restarts),
    (position_by_the_clock, conversing.changing_replicas_with_wrong_clocks),
    (acknowledged_by_one_peer, conversing.owner_behind_a_slow_link),
    (repeat_acknowledged_at_once, conversing.repeat_of_a_turn_that_the_owner_has_not_read),
    (written_before_catching_up, conversing.submission_to_a_replica_that_is_catching_up),
    (claims_of_others_ignored, conversing.new_owner_joins_during_a_turn),
    (head_by_position_alone, conversing.dead_turn_is_retried_during_another),
    (stale_claim_leads, conversing.owner_dies_with_a_claim_that_nobody_read),
    (starts_before_its_claim_is_read, conversing.owner_dies_with_a_claim_that_nobody_read),
    (delegate_starts_at_once, conversing.delegate_has_not_read_the_previous_outcome),
    (items_sorted_by_commit_time, conversing.winning_outcome_arrives_after_the_next_turn),
    (guard_skipped, conversing.majority_in_a_long_partition),
    (only_the_turn_is_granted, conversing.two_owners_claim_two_turns),
)
