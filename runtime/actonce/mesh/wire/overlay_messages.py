"""Messages on overlay links, in addition to `Push` and `Ask`. Tags start at 48."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta, Struct

from actonce.mesh.wire.base import Address, Count, Digest, MessageBase, Name

CONTACTS_MAX = 64
"""Contacts in one message."""

HOPS_MAX = 64
"""Of a walk, and of the way to a member."""

LINKS_MAX = 1024
"""Links that a replica may say it has."""

CLAIMS_MAX = 4_096
"""Client ids in one `Have`; the digests show what was left out."""

AGE_S_MAX = 2.0**40

Hops: TypeAlias = Annotated[int, Meta(ge=0, le=HOPS_MAX)]


class Contact(Struct, frozen=True, order=True, array_like=True):
    """A replica's name and dial address."""

    name: Name
    """"" where only the address is known."""
    address: Address
    """"" for one that cannot be dialed."""
    member: bool = False
    """Whether it acts; followers do not."""

    def is_printable(self) -> bool:
        """Whether the name and address are safe to show in `status`."""
        return (self.name + self.address).isprintable()


Contacts: TypeAlias = Annotated[tuple[Contact, ...], Meta(max_length=CONTACTS_MAX)]


Wish: TypeAlias = Literal["join", "need", "may"]


class Hello(MessageBase, frozen=True, tag=48):
    """The dialer's first message on every link: a request to become a neighbour.

    `wish` is "join" if it knows nobody else, "need" if it has few links, and "may" if it accepts a refusal.
    """

    wish: Wish


class Elsewhere(MessageBase, frozen=True, tag=49):
    """The sender is closing this link deliberately, and suggests other contacts."""

    contacts: Contacts

    def is_sound(self) -> bool:
        return all(one.is_printable() for one in self.contacts)


class Walk(MessageBase, frozen=True, tag=50):
    """A random walk for a joining replica. It is forwarded `hops` times, and the last receiver dials `contact`."""

    contact: Contact
    hops: Hops

    def is_sound(self) -> bool:
        return self.contact.is_printable()


class Swap(MessageBase, frozen=True, tag=51):
    """A sample of the sender's contacts. Unless `answer` is set, the receiver replies with its own."""

    contacts: Contacts
    answer: bool

    def is_sound(self) -> bool:
        return all(one.is_printable() for one in self.contacts)


class Pulse(MessageBase, frozen=True, tag=52):
    """A periodic liveness message with the digest of the sender's document."""

    digest: Digest
    links: Annotated[int, Meta(ge=0, le=LINKS_MAX)]
    """How many neighbours it has."""
    age_s: float
    """Age of its latest news from a member: 0 for a member itself, -1 if it never had any."""
    hops: Hops
    """Links between it and that member."""

    def is_sound(self) -> bool:
        return self.age_s == -1.0 or 0 <= self.age_s <= AGE_S_MAX


class Have(MessageBase, frozen=True, tag=53):
    """Lazy push (Plumtree's IHAVE): the sender holds entries below these clocks, and has not sent them."""

    clocks: Annotated[Mapping[Count, Count], Meta(max_length=CLAIMS_MAX)]


class Graft(MessageBase, frozen=True, tag=54):
    """Send me what this encoded state vector lacks, and all that is new from now on. Empty: only the latter."""

    state_vector: bytes


class Prune(MessageBase, frozen=True, tag=55):
    """Your update was a duplicate: switch this link to lazy push."""


OverlayMessage: TypeAlias = Hello | Elsewhere | Walk | Swap | Pulse | Have | Graft | Prune
