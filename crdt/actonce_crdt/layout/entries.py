"""The entry by which a mesh knows its share of an agent's work."""

from typing import Final

from actonce_crdt.facts import Blob, Count, Extension, Name, Number

LAYOUT_KEY: Final = "layout"


class CellLayout(Extension, frozen=True, tag="layout"):
    """This mesh is the cell with the name `cell`. The key is `LAYOUT_KEY`, and the runtime decodes `layout`."""

    cell: Name
    epoch: Number
    revision: Count
    layout: Blob
