"""Addresses of NATS brokers, and of the replicas behind them. Needs no NATS client.

A broker is `nats://host:4222/name`, or `nats+tls://...`, with commas between the hosts of a cluster. Credentials go
before an `@`, or into ACTONCE_NATS_USER and ACTONCE_NATS_PASSWORD. A user without a password is a token.
ACTONCE_NATS_CREDS names a credentials file instead.

A replica behind a broker is `nats/mailbox`, which `address.parse_address` refuses, so that nobody dials it by TCP.
"""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from urllib.parse import unquote

from .address import Address, parse_address
from .errors import AddressInvalid

__all__ = [
    "MAILBOX",
    "MAILBOX_PREFIX",
    "NatsUrl",
    "is_nats_url",
    "merge_nats_urls",
    "parse_after_scheme",
    "parse_nats_url",
    "split_addresses",
]

DEFAULT_PORT = 4222
SCHEMES = {"nats": False, "nats+tls": True}
"""Each with whether it asks for TLS."""
NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")
MAILBOX = re.compile(r"[A-Za-z0-9_-]{1,128}")
MAILBOX_PREFIX = "nats/"
EXAMPLE = "write nats://HOST:4222/NAME, or nats+tls://HOST:4222/NAME"


@dataclass(frozen=True, slots=True)
class NatsUrl:
    """A parsed URL. Its `str` has no credentials."""

    hosts: tuple[Address, ...]
    name: str
    """Of the mesh, or of the stream."""
    tls: bool = False
    user: str = field(default="", repr=False)  # it may be a token
    password: str = field(default="", repr=False)
    credentials_file: str = field(default="", repr=False)

    def __str__(self) -> str:
        return f"nats{'+tls' if self.tls else ''}://{','.join(map(str, self.hosts))}/{self.name}"


def is_nats_url(text: object) -> bool:
    """Whether the text is meant as the URL of a broker, however wrong the rest is."""
    return isinstance(text, str) and re.match(r"\s*nats(\+\w*)?:/", text, re.IGNORECASE) is not None


def parse_nats_url(text: str, *, default_name: str = "") -> NatsUrl:
    """Raises AddressInvalid, with a message that repeats nothing which could be a credential."""
    scheme, mark, rest = text.strip().partition("://")
    if not mark or scheme.lower() not in SCHEMES:
        raise AddressInvalid(f"this is not the URL of a NATS broker: {EXAMPLE}")
    try:
        url = parse_after_scheme(rest, default_port=DEFAULT_PORT, default_name=default_name, variables="ACTONCE_NATS")
    except AddressInvalid as error:
        raise AddressInvalid(f"in the NATS URL, {error}: {EXAMPLE}") from None
    return replace(url, tls=SCHEMES[scheme.lower()])


def parse_after_scheme(text: str, *, default_port: int, default_name: str, variables: str) -> NatsUrl:
    """Read `user:password@host,host/name`. The runtime's URLs of lock services have this form too.

    Args:
        variables: the prefix of the environment variables that hold the credentials which the text lacks.

    Raises:
        AddressInvalid: with a clause that repeats nothing which could be a credential.
    """
    credentials, _, place = text.rpartition("@")
    hosts, _, name = place.partition("/")
    name = name.strip("/") or default_name
    if not NAME.fullmatch(name):
        raise AddressInvalid("the last part must be a name of 1 to 64 of A-Z, a-z, 0-9, '_', '-'")
    user, _, password = credentials.partition(":")
    file = os.environ.get(f"{variables}_CREDS", "").strip()
    numbered_hosts = enumerate(hosts.split(","), 1)
    return NatsUrl(
        hosts=tuple(_parse_host(host.strip(), number, default_port) for number, host in numbered_hosts),
        name=name,
        user=unquote(user) or os.environ.get(f"{variables}_USER", "").strip(),
        password=unquote(password) or os.environ.get(f"{variables}_PASSWORD", ""),
        credentials_file="" if credentials else file and os.path.abspath(os.path.expanduser(file)),
    )


def _parse_host(text: str, number: int, default_port: int) -> Address:
    has_port = ":" in text.rpartition("]")[2]
    try:
        return parse_address(text if has_port else f"{text}:{default_port}")
    except AddressInvalid:
        raise AddressInvalid(f"host {number} is not HOST or HOST:PORT") from None


def merge_nats_urls(urls: Sequence[NatsUrl]) -> NatsUrl:
    """One URL with the hosts of all. Raises AddressInvalid if they differ in anything else."""
    if len({replace(url, hosts=()) for url in urls}) != 1:
        shown = " and ".join(map(str, urls))
        raise AddressInvalid(f"{shown}: a replica uses one broker, so these may differ only in their hosts")
    return replace(urls[0], hosts=tuple(dict.fromkeys(host for url in urls for host in url.hosts)))


def split_addresses(text: str) -> list[str]:
    """Split a list at its commas, except those among the hosts or in the credentials of a NATS URL."""
    addresses: list[str] = []
    for whole in re.split(r",(?=\s*[A-Za-z][A-Za-z0-9+.-]*://)", text):
        start = 0
        if is_nats_url(whole):
            hosts_at = max(whole.rfind("@"), whole.find(":/") + 2) + 1
            path_at = whole.find("/", hosts_at)
            start = len(whole) if path_at < 0 else path_at
        end, *others = whole[start:].split(",")
        addresses += [whole[:start] + end, *others]
    return addresses
