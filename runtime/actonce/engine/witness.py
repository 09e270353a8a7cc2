"""Tells a witness what it has to know of the agent, so that it needs neither the code nor a redeploy.

Each member that runs tasks sends its `Declarations` first on a link to a witness. Where members differ, as during a
deploy, the witness follows the more cautious one. Until it has heard any, one without code votes on every task and
forgets none.
"""

from __future__ import annotations

from collections.abc import Mapping

from actonce.core.versions import INTRODUCTIONS_VERSION
from actonce.features.quotas.leases import Leases
from actonce.mesh.session import PeerSession
from actonce.mesh.wire.introduction_messages import Declarations
from actonce.model.agent import Agent
from actonce.model.quotas import QuotaSpec, Resource
from actonce.model.reclaim import RECLAIM
from actonce.storage.retention import FOREVER, OTHER_KINDS, Retention


def declare(session: PeerSession, *, agent: Agent, retention: Retention, leases: Leases) -> None:
    """Describe the agent to the peer of a new link, if that is a witness."""
    if session.metadata.kinds or session.metadata.version < INTRODUCTIONS_VERSION:
        return
    session.send(
        Declarations(
            unguarded=tuple(kind for kind, spec in agent.tasks.items() if spec.guard != "majority"),
            retention={kind: retention.of_kind(kind) for kind in (*agent.tasks, OTHER_KINDS)},
            schedules=retention.schedules(),
            leases={
                name: (
                    spec.reclaim_s or 0.0,
                    tuple((one.key, one.unit, one.limit, one.window_s) for one in spec.resources),
                )
                for name, spec in leases.quotas.items()
            },
        )
    )


class Witness:
    """Applies the declarations of the members to a replica that runs no tasks."""

    def __init__(
        self, *, agent: Agent, sessions: Mapping[str, PeerSession], retention: Retention, leases: Leases, has_code: bool
    ) -> None:
        self._sessions = sessions
        self._retention = retention
        self._leases = leases
        self._heard: dict[str, Declarations] = {}
        self.has_code = has_code
        self.kinds = set(agent.tasks)
        self.unguarded = {kind for kind, spec in agent.tasks.items() if spec.guard != "majority"}
        """The task kinds on which it does not vote."""
        if not has_code:
            retention.adopt({OTHER_KINDS: FOREVER}, schedules={})

    def guard_of(self, kind: str | None) -> str:
        """Return a kind's guard. Members do not declare the agent's, so all else counts as guarded if any kind is."""
        is_agent_guarded = not self._heard or bool(self.kinds - self.unguarded - {RECLAIM})
        return "majority" if is_agent_guarded and kind not in self.unguarded else "available"

    def heard(self, name: str, declarations: Declarations) -> None:
        """Follow these declarations, together with those of the other linked members."""
        self._heard = {peer: one for peer, one in self._heard.items() if peer in self._sessions}
        self._heard[name] = declarations
        heard = list(self._heard.values())
        guarded = {kind for one in heard for kind in one.retention.keys() - one.unguarded}
        self.unguarded = {kind for one in heard for kind in one.unguarded} - guarded
        kinds = {OTHER_KINDS}.union(*(one.retention for one in heard))
        self.kinds = kinds - {OTHER_KINDS}
        self._retention.adopt(
            {kind: max(_retention(one, kind) for one in heard) for kind in kinds},
            schedules={schedule: kind for one in heard for schedule, kind in one.schedules.items()},
        )
        leases = sorted(lease for one in heard for lease in one.leases.items())  # the longest comes last
        self._leases.quotas = {
            quota: QuotaSpec(quota, tuple(Resource(*fields) for fields in resources), reclaim_s=reclaim_s)
            for quota, (reclaim_s, resources) in leases
        }


def _retention(declarations: Declarations, kind: str) -> int:
    return declarations.retention.get(kind, declarations.retention.get(OTHER_KINDS, FOREVER))
