"""Reports the mesh version, the replicas that hold it back, and the entries that this replica cannot read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from actonce.core.problems import Problem
from actonce.facade.status.results import UpgradeRow, UpgradeStatus
from actonce.mesh.membership import Membership
from actonce.mesh.versions import STOP_ALL, UpgradeState, Versions
from actonce.storage.ledger import Ledger
from actonce.storage.unreadable import describe
from actonce_crdt import OLDEST_VERSION

NAMED_MAX = 5


def upgrade(ledger: Ledger, versions: Versions) -> UpgradeStatus:
    """The state of the upgrade. A follower has no links to all members, so it names no holdouts."""
    under_way = ledger.mesh_version < versions.target and not ledger.read_only
    states = versions.states() if under_way else {}
    return UpgradeStatus(
        mesh_version=ledger.mesh_version,
        highest_version=ledger.highest_version,
        replicas=[UpgradeRow(name=name, state=state.value) for name, state in states.items()],
        held_back_by=versions.holdouts(),
        refused=versions.refused(),
    )


def warnings(ledger: Ledger, membership: Membership, versions: Versions) -> Iterator[Problem]:
    """Health warnings about versions."""
    if membership.settled is not None and versions.holdouts():
        yield Problem("old mesh version", _held_back(ledger, versions))
    if refused := versions.refused():
        yield Problem(
            "refused releases",
            f"refused replicas with an older release: {_some(refused)}. If they are still acting, unguarded tasks may "
            "run twice. Stop them, upgrade them, and start them on their data folders.",
        )
    if unreadable := ledger.unreadable.headers:
        blocked = sorted(task for task in ledger.unreadable.blocked if task in ledger.tasks)
        consequence = f"These tasks do not run here: {_some(blocked)}" if blocked else "They are kept but ignored"
        yield Problem(
            "unreadable entries",
            f"{len(unreadable)} entries are unreadable here, such as {describe(next(iter(unreadable.values())))}. "
            f"{consequence}. Upgrade Actonce on this replica.",
        )


def outdated_mesh_warning(awaited: Sequence[str]) -> str:
    """Tell an operator who has begun a rolling upgrade of a mesh that is too old for one how to go on."""
    return (
        f"this replica waits for {_some(awaited)} to be upgraded, and does not act until then. Their mesh is below "
        f"version {OLDEST_VERSION}, which is that of release 0.9.0, so it cannot be upgraded one replica at a time: "
        f"{STOP_ALL}. If one of them is gone for good, restart this replica."
    )


def _held_back(ledger: Ledger, versions: Versions) -> str:
    states = versions.states()
    old = [name for name, state in states.items() if state is UpgradeState.OLD]
    absent = [name for name, state in states.items() if state is UpgradeState.ABSENT]
    actions = []
    if old:
        actions.append(f"Upgrade {_some(old)}.")
    if absent:
        command = " ".join(["actonce upgrade", *(f"--without {name}" for name in absent[:NAMED_MAX])])
        actions.append(f"Start {_some(absent)}, or retire what is gone for good: `{command}`.")
    return f"the mesh is still at version {ledger.mesh_version} of {ledger.highest_version}. {' '.join(actions)}"


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return ", ".join(names[:NAMED_MAX]) + more
