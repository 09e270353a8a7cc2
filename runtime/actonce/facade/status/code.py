"""Warns while replicas run different code for one kind of task. Read-only.

That is normal during a rolling deploy, so the replicas stay ready, and the alert on warnings waits longer than a deploy
takes. Replicas that share no kind may differ for good. A witness has no kinds, and 0.9.0 does not tell its code.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from actonce.core.problems import Problem
from actonce.engine.engine import Engine
from actonce.mesh.peer_metadata import PeerMetadata


def warnings(engine: Engine) -> Iterator[Problem]:
    """One warning for the whole mesh. An edit usually changes all kinds, so it names only the first."""
    # A replica that is leaving takes no new tasks, as in each reload of `actonce dev`.
    replicas = {} if engine.membership.leaving else {engine.me.name: engine.metadata}
    for peer in engine.membership.member_peers():
        if peer.linked and not peer.leaving and peer.metadata is not None:
            replicas[peer.member.name] = peer.metadata
    for kind in sorted({kind for metadata in replicas.values() for kind in metadata.code}):
        names_by_code = _names_by_code(replicas, kind)
        if len(names_by_code) > 1:
            versions = "; ".join(f"version {code} on {', '.join(names)}" for code, names in names_by_code.items())
            yield Problem(
                "code differs",
                f"the replicas run different code, such as for {kind!r}: {versions}. A task gets the old or the new "
                "behaviour by chance. Finish the deploy: give all replicas the same files, libraries and "
                "ACTONCE_APP_VERSION, and restart those that are behind, one at a time.",
            )
            return


def _names_by_code(replicas: Mapping[str, PeerMetadata], kind: str) -> dict[str, list[str]]:
    names_by_code: dict[str, list[str]] = {}
    for name, metadata in sorted(replicas.items()):
        if code := metadata.code.get(kind):
            names_by_code.setdefault(code, []).append(name)
    return names_by_code
