"""Bugs in taking, interrupts, hooks and limits, each with the scenario that catches it."""

from tests.simulation.assistant import assisting

from actonce.features.conversations import messages, taking, taking_api
from actonce.features.endings import hook_ids
from actonce.features.streams import readers
from actonce.tasks import cancellations, verdicts
from actonce.tasks.claiming import concurrency
from actonce.tasks.turns import queues as turn_queues


def taken_messages_stay_open(patch):
    patch.setattr(taking.Taking, "task_ended", lambda *args: None)


def any_note_counts(patch):
    patch.setattr(taking, "_returned_by", lambda results, notes: taking._messages_in(notes.values()))


def stream_stays_with_the_message(patch):
    patch.setattr(readers, "taker_of", lambda ledger, task: None)


def quiet_has_no_cap(patch):
    patch.setattr(taking_api, "QUIET_WINDOWS_MAX", 1000)


def taken_message_wakes_a_sleeper(patch):
    patch.setattr(messages, "taken_by", lambda ledger, task: [])


def only_the_known_turn_is_interrupted(patch):
    patch.setattr(turn_queues, "is_message", lambda state: False)


def hooks_are_interrupted(patch):
    patch.setattr(turn_queues, "is_hook", lambda kind: False)


def children_stay(patch):
    patch.setattr(cancellations, "attached_to", lambda state: "")


def each_outcome_has_its_own_hook(patch):
    numbers = iter(range(100))
    patch.setattr(hook_ids, "child_key", lambda task, retry: f"{task}>{next(numbers)}")


def no_hook_is_obsolete(patch):
    patch.setattr(verdicts, "is_success_or_merged", lambda *args: False)


def tickets_outlive_their_issuer(patch):
    patch.setattr(concurrency, "_has_ticket", lambda state, issuers: bool(state.ticket and not state.claim))


def everybody_issues_tickets(patch):
    pump = concurrency.ConcurrencyGroups.pump
    patch.setattr(concurrency.ConcurrencyGroups, "pump", lambda self, owns: pump(self, lambda key, kind: True))


def tickets_are_not_returned(patch):
    write = concurrency.ConcurrencyGroups._write
    patch.setattr(
        concurrency.ConcurrencyGroups,
        "_write",
        lambda self, task, returned: returned or write(self, task, returned=False),
    )


PLANTED = (
    (taken_messages_stay_open, assisting.takeover_after_the_taking),
    (any_note_counts, assisting.taking_that_only_a_dead_replica_recorded),
    (stream_stays_with_the_message, assisting.caller_of_a_taken_message_gets_the_result_and_the_stream),
    (quiet_has_no_cap, assisting.messages_never_stop_coming),
    (taken_message_wakes_a_sleeper, assisting.taken_message_answers_no_question),
    (only_the_known_turn_is_interrupted, assisting.stop_crosses_the_claim_of_the_next_turn),
    (hooks_are_interrupted, assisting.hook_is_taken_over_and_not_interrupted),
    (children_stay, assisting.stop_reaches_a_child_across_a_takeover),
    (each_outcome_has_its_own_hook, assisting.two_replicas_record_one_failure),
    (no_hook_is_obsolete, assisting.dead_replica_returns_with_the_failure_of_a_turn_that_succeeded),
    (tickets_outlive_their_issuer, assisting.dead_owner_returns_with_tickets_that_nobody_read),
    (everybody_issues_tickets, assisting.busy_user_delays_nobody_else),
    (tickets_are_not_returned, assisting.turn_with_the_only_ticket_loses_the_head),
)
