"""The one way by which a replica calls another cell: as a client with the shared secret."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from anyio.lowlevel import current_token

from actonce.client.addresses import parse_addresses
from actonce.client.http_backend import TIMEOUT_S, HttpBackend
from actonce.client.network import Network
from actonce.client.router import Router
from actonce.core.cells import slot_of
from actonce.core.errors import Unreachable
from actonce.core.http_protocol import VERSION_HEADER
from actonce.storage.hash_slots import HeldSlots
from actonce_crdt import VERSION

UNREACHABLE_S = 60.0
"""How long a failed call counts if no other follows."""


class CellCalls:
    """Any event loop may use it, and has its own connections. The host sets `make_network` and `secrets`."""

    def __init__(self, slots: HeldSlots, replica: str) -> None:
        self._slots = slots
        self._replica = replica
        self.make_network: Callable[[], Network]
        self.secrets: Sequence[bytes] = ()
        self._networks: dict[object, Network] = {}
        self._backends: dict[tuple[Network, str], tuple[object, HttpBackend]] = {}

    def backend(self, cell: str) -> HttpBackend:
        """A call asks each member once, so it fails soon if the cell is down. Get the backend anew for each call.

        Raises:
            Unreachable: the layout has no address for the cell.
        """
        layout = self._slots.layout
        members = sorted(filter(None, layout.cells.get(cell, {}).values())) if layout is not None else []
        if not members:
            raise Unreachable(f"no address of cell {cell!r} is known here")
        loop = current_token()
        network = self._networks[loop] = self._networks.get(loop) or self.make_network()
        made_from = (members, self.secrets)
        known = self._backends.get((network, cell))
        if known is None or known[0] != made_from:
            first = slot_of(self._replica) % len(members)  # so that not all replicas prefer one member
            addresses = parse_addresses(members[first:] + members[:first])
            router = Router(
                addresses,
                network=network,
                secret=self.secrets,
                timeout_s=TIMEOUT_S,
                persistent=False,
                headers={VERSION_HEADER: str(VERSION)},
            )
            known = self._backends[network, cell] = (made_from, HttpBackend(router))
        return known[1]

    def unreachable(self) -> set[str]:
        """The cells whose members have all failed to answer of late. Any thread."""
        backends = self._backends.copy().items()
        return {cell for (_, cell), (_, backend) in backends if backend.router.is_cut_off(UNREACHABLE_S)}

    async def close(self) -> None:
        """Close the connections of the running loop."""
        if (network := self._networks.get(current_token())) is not None:
            await network.close()
