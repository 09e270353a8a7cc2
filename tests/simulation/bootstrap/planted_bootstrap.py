"""Deliberate bugs in the founding of a mesh, each with the scenario that must catch it and what the checker says."""

from dataclasses import replace

from tests.simulation.bootstrap import bootstrapping

from actonce.mesh import bootstrap
from actonce.mesh.bootstrap import Acceptance, Bootstrap
from actonce.mesh.membership import Membership
from actonce.mesh.wire.bootstrap_messages import Candidacy
from actonce.sim.disk import Disk


def acceptance_not_recovered(patch):
    open_disk = Disk.open
    patch.setattr(Disk, "open", lambda self, name: replace(open_disk(self, name), bootstrap=b""))


def silent_proposer_given_up(patch):
    patch.setattr(Bootstrap, "_is_abandoned", lambda self, proposal, present: proposal.proposer not in present)


def wiped_proposer_believed(patch):
    def is_abandoned(self, proposal, present):
        proposer = present.get(proposal.proposer)
        return proposer is not None and proposer.proposal != proposal

    patch.setattr(Bootstrap, "_is_abandoned", is_abandoned)


def never_released(patch):
    patch.setattr(Bootstrap, "_is_abandoned", lambda self, proposal, present: False)


def acceptances_not_awaited(patch):
    def propose(self, founders, present):
        self._store(Acceptance(bootstrap.Proposal(0, 0, founders), is_decided=True))

    patch.setattr(Bootstrap, "_propose", propose)


def any_number_is_a_majority(patch):
    patch.setattr(bootstrap, "is_majority", lambda founders: True)


def unlisted_founders(patch):
    patch.setattr(Candidacy, "is_listed", True)


def evidence_ignored(patch):
    patch.setattr(Bootstrap, "_holds_history", lambda self: False)
    patch.setattr(Bootstrap, "view_announced", lambda self: None)


def no_search(patch):
    patch.setattr(Bootstrap, "_is_searching", False)


def name_held_until_settled(patch):
    patch.setattr(Membership, "holds_its_name", lambda self, member: member in self.view.members | self.view.lingering)


SEVERAL = "several meshes"
NONE = "no mesh"
PLANTED = (
    (acceptance_not_recovered, bootstrapping.founder_restarts_on_the_other_side, SEVERAL),
    (acceptance_not_recovered, bootstrapping.proposer_dies_between_its_first_entries_and_its_view, NONE),
    (silent_proposer_given_up, bootstrapping.founder_moves_to_the_other_side, SEVERAL),
    (acceptances_not_awaited, bootstrapping.founder_moves_to_the_other_side, SEVERAL),
    (wiped_proposer_believed, bootstrapping.proposer_is_wiped_after_founding, SEVERAL),
    (never_released, bootstrapping.proposer_restarts_before_deciding, NONE),
    (any_number_is_a_majority, bootstrapping.founders_are_half_of_the_seeds, SEVERAL),
    (unlisted_founders, bootstrapping.two_are_wiped_and_the_third_is_unreachable, SEVERAL),
    (evidence_ignored, bootstrapping.three_are_wiped_beside_a_waiting_member, SEVERAL),
    (name_held_until_settled, bootstrapping.peer_is_wiped_while_a_member_catches_up, NONE),
    (no_search, bootstrapping.three_are_wiped_and_the_mesh_answers_late, SEVERAL),
)
