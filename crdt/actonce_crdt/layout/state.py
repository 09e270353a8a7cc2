"""The join of layouts."""

from actonce_crdt.lattice import greatest

from .entries import CellLayout


def join_layouts(a: CellLayout, b: CellLayout) -> CellLayout:
    """Least upper bound: the latest layout, whenever it was stored. A cell never returns to an earlier one."""
    joined = greatest(a, b, lambda entry: (entry.epoch, entry.revision, entry.stamp, entry.author))
    assert joined is not None
    return joined
