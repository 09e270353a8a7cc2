"""Resolves the join addresses to a seed list, again and again, until the replica is a member of a mesh."""

from __future__ import annotations

import asyncio  # noqa: TID251 - resolves real host names
import ipaddress
import socket
from collections.abc import Callable, Sequence

from actonce.mesh.bootstrap import SeedList
from actonce_transports import TransportError
from actonce_transports.address import Address, is_loopback, parse_address

RESOLVE_EVERY_S = 1.0
RESOLVE_WITHIN_S = 10.0
ALL_INTERFACES = ("0.0.0.0", "::")


class SeedResolver:
    """Finds the addresses that `join` stands for, and those among them that lead to this replica."""

    def __init__(self, *, join: Sequence[str], listen: str, advertise: str | None) -> None:
        """`listen` has the port that was really bound."""
        self._join = {text: address for text in join if (address := replica_address(text)) is not None}
        self._listen = replica_address(listen)
        self._advertise = replica_address(advertise or "")
        self._records: dict[str, list[str]] = {}
        """The last answer for each host. A failed lookup must not shorten the seed list."""

    async def follow(self, *, is_needed: Callable[[], bool], resolved: Callable[[SeedList], None]) -> None:
        """Report the seed list to `resolved` for as long as it is needed."""
        while is_needed():
            resolved(await self.resolve())
            await asyncio.sleep(RESOLVE_EVERY_S)

    async def resolve(self) -> SeedList:
        """Look all hosts up. A name with several records stands for each of them; any other address for itself."""
        places = [*self._join.values(), self._listen, self._advertise]
        await asyncio.gather(*map(self._look_up, {place.host for place in places if place is not None}))
        addresses = set()
        own = set()
        for text, address in self._join.items():
            records = self._records.get(address.host, [])
            hosts = self._of_one_family(records)
            if len(hosts) > 1 and not address.tls:  # a certificate is for the name
                seeds = {str(Address(host, address.port)): [host] for host in hosts}
            else:
                seeds = {text: [address.host, *records]}
            for seed, aliases in seeds.items():
                addresses.add(seed)
                if self._is_own(aliases, address.port):
                    own.add(seed)
        return SeedList(addresses=frozenset(addresses), own=frozenset(own))

    async def _look_up(self, host: str) -> None:
        try:
            async with asyncio.timeout(RESOLVE_WITHIN_S):
                self._records[host] = await look_up(host)
        except OSError, UnicodeError, RuntimeError:  # the transport dials the same name, and reports the reason
            return

    def _of_one_family(self, records: list[str]) -> list[str]:
        """A host with an A and an AAAA record is one seed, so only records of the family that we listen on count."""
        bound = self._bound_host()
        return [record for record in records if (":" in record) == (":" in bound)] or records

    def _bound_host(self) -> str:
        return self._records.get(self._listen.host, [self._listen.host])[0] if self._listen is not None else ""

    def _is_own(self, aliases: list[str], port: int) -> bool:
        """Whether the host with these names and IP addresses, and this port, is this replica."""
        advertised = self._advertise
        if advertised is not None and advertised.port == port:
            names = {advertised.host, *self._records.get(advertised.host, [])}
            if not names.isdisjoint(aliases):
                return True
        if self._listen is None or self._listen.port != port:
            return False
        bound = self._bound_host()
        if bound in ALL_INTERFACES:
            return any(is_local(alias) for alias in aliases)
        # Debian resolves the host's own name to 127.0.1.1, and other hosts resolve it to the address that we bound.
        return bound in aliases or (not is_loopback(bound) and len(aliases) > 1 and _is_own_name(*aliases))


def _is_own_name(name: str, *records: str) -> bool:
    return not Address(name, 0).loopback and all(map(is_loopback, records))


def replica_address(text: str) -> Address | None:
    """The host and port of a replica; None for anything else, such as the URL of a broker."""
    try:
        return parse_address(text, any_port=True)
    except TransportError:
        return None


async def look_up(host: str) -> list[str]:
    """All A and AAAA records of a name, in the resolver's order. An IP address is its own record."""
    try:
        return [str(ipaddress.ip_address(host))]
    except ValueError:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return list(dict.fromkeys(str(info[4][0]) for info in found))


def is_local(host: str) -> bool:
    """Whether this is an IP address of this host: the route to it starts at itself. No packet is sent.

    Trying to bind it would prove nothing where `ip_nonlocal_bind` is set.
    """
    try:
        address = ipaddress.ip_address(host)
        if address.is_loopback:
            return True
        with socket.socket(socket.AF_INET6 if address.version == 6 else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((host, 9))
            return ipaddress.ip_address(probe.getsockname()[0]) == address
    except OSError, ValueError:
        return False


def listen_address(join: Sequence[str]) -> str | None:
    """Where to listen in order to be one of these seeds: on all interfaces, at the port that they share.

    None if they have no port in common, or are all on this host's loopback interface.
    """
    seeds = [seed for text in join if (seed := replica_address(text)) is not None and "://" not in text]
    if len({seed.port for seed in seeds}) != 1 or all(seed.loopback for seed in seeds):
        return None
    return str(Address("::" if all(":" in seed.host for seed in seeds) else "0.0.0.0", seeds[0].port))
