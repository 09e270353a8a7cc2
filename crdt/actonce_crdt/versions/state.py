"""The joins of the version entries. Each keeps the greatest entry of a total order."""

from actonce_crdt.lattice import greatest

from .entries import MeshVersion, Upgrade


def join_mesh_versions(a: MeshVersion, b: MeshVersion) -> MeshVersion:
    """Least upper bound: the highest version. The mesh version never goes down."""
    joined = greatest(a, b, lambda entry: (entry.version, entry.stamp, entry.author))
    assert joined is not None
    return joined


def join_upgrades(a: Upgrade, b: Upgrade) -> Upgrade:
    """Least upper bound: the latest entry about the latest process. A rollback thereby voids an earlier agreement."""
    joined = greatest(a, b, lambda entry: (entry.version, entry.incarnation, entry.stamp, entry.author))
    assert joined is not None
    return joined
