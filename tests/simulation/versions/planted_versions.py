"""Deliberate bugs in the version protocol, each with the scenario that must catch it."""

from tests.simulation.versions import upgrading

from actonce.mesh.versions import Stance, Versions
from actonce.storage.ledger import Ledger


def members_not_recorded(patch):
    """Names are remembered only until the process ends."""
    patch.setattr(Versions, "_record_pending", lambda self: None)


def logs_not_remembered(patch):
    patch.setattr(Versions, "_known_to_all", lambda self: set(self._ledger.state.upgrades))


def stored_view_not_remembered(patch):
    patch.setattr(Versions, "_known_locally", lambda self: {self._me.name, *self._membership.peers})


def agrees_at_once(patch):
    """A replica agrees, and so closes its journal, while others still run the old release."""
    tick = Versions.tick

    def hasty(self, *, in_contact):
        if self.target > 1 and in_contact and not self._has_agreed(self._me.name):
            self._ledger.migrate_journal(self.target)
            self._write(self._me.name, Stance.AGREED, self._me.incarnation)
        tick(self, in_contact=in_contact)

    patch.setattr(Versions, "tick", hasty)


def journal_left_open(patch):
    patch.setattr(Ledger, "migrate_journal", lambda self, version: None)


def format_ignores_the_raise(patch):
    patch.setattr(Ledger, "_raise_format", lambda self: None)


def stance_never_voided(patch):
    """An agreement or a retirement stands although an old process of that name has joined since."""
    write = Versions._write

    def stubborn(self, name, stance, incarnation):
        is_voiding = stance is Stance.PENDING and self._stance(name) is not Stance.PENDING
        return 0 if is_voiding else write(self, name, stance, incarnation)

    patch.setattr(Versions, "_write", stubborn)


def newcomers_accepted_after_agreeing(patch):
    patch.setattr(Versions, "_is_awaited", lambda self, name: True)


def members_refused_after_agreeing(patch):
    patch.setattr(Versions, "_is_awaited", lambda self, name: False)


def nobody_refused(patch):
    patch.setattr(Versions, "refusal", lambda self, name, metadata: None)


def refusal_that_the_release_ignores(patch):
    refusal = Versions.refusal
    patch.setattr(Versions, "refusal", lambda self, name, metadata: refusal(self, name, metadata) and "too old")


def version_not_declared(patch):
    patch.setattr(Ledger, "_declare_version", lambda self: None)


def unreadable_entries_ignored(patch):
    patch.setattr(Ledger, "is_blocked", lambda self, task: False)


BUGS = (
    (members_not_recorded, upgrading.partitioned_replica_without_a_log),
    (logs_not_remembered, upgrading.partitioned_replica_known_from_its_log),
    (stored_view_not_remembered, upgrading.partitioned_replica_known_from_the_stored_view),
    (agrees_at_once, upgrading.rollback_before_the_agreement),
    (journal_left_open, upgrading.rollback_after_the_agreement),
    (format_ignores_the_raise, upgrading.a_new_mesh_closes_its_journals),
    (stance_never_voided, upgrading.rollback_on_an_empty_disk),
    (stance_never_voided, upgrading.retired_replica_returns_before_the_raise),
    (newcomers_accepted_after_agreeing, upgrading.old_newcomer_meets_a_replica_that_has_agreed),
    (members_refused_after_agreeing, upgrading.old_newcomer_meets_a_replica_that_has_not_agreed),
    (nobody_refused, upgrading.retired_replica_restarts),
    (nobody_refused, upgrading.old_follower),
    (refusal_that_the_release_ignores, upgrading.retired_replica_was_only_cut_off),
    (version_not_declared, upgrading.each_chain_starts_with_the_version),
    (unreadable_entries_ignored, upgrading.unreadable_entry),
)
