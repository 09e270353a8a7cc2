"""URLs of lock services: `nats://host:4222/bucket`, `etcd://host:2379/prefix`, with `+tls` after the scheme for TLS.

Several hosts may be given, separated by commas; after a failed request the next one is tried. Credentials go before an
`@` (where anyone who lists the host's processes can see them), or in the environment as ACTONCE_LOCK_USER and
ACTONCE_LOCK_PASSWORD. For NATS, a user without a password is a token, and ACTONCE_LOCK_CREDS names a credentials file.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from actonce.core.errors import ConfigError
from actonce_transports import AddressInvalid
from actonce_transports.nats_address import DEFAULT_PORT, NatsUrl, parse_after_scheme

PORTS = {"nats": DEFAULT_PORT, "etcd": 2379}
DEFAULT_FOLDER = "actonce"
EXAMPLE = "write nats://HOST:4222/BUCKET or etcd://HOST:2379/PREFIX"


@dataclass(frozen=True, slots=True)
class LockAddress:
    """A parsed URL."""

    scheme: str
    """nats or etcd."""
    tls: bool
    hosts: tuple[str, ...]
    """Each as host:port."""
    folder: str
    """The bucket (NATS) or the prefix of the keys (etcd)."""
    user: str = field(default="", repr=False)  # of NATS it may be a token
    password: str = field(default="", repr=False)
    credentials_file: str = field(default="", repr=False)

    @property
    def where(self) -> str:
        """The URL without credentials."""
        return f"{self.scheme}{'+tls' if self.tls else ''}://{','.join(self.hosts)}/{self.folder}"


def parse_lock_url(url: str) -> LockAddress:
    """
    Raises:
        ConfigError: not such a URL; the message says what is wrong, without the credentials in it.
    """
    scheme, mark, rest = url.partition("://")
    kind, plus, tls = scheme.partition("+")
    shown = f"{scheme}://{rest.rpartition('@')[2]}" if mark else url.rpartition("@")[2]
    if not mark or kind not in PORTS or (plus and tls != "tls"):
        raise ConfigError(f"{shown!r} is not the URL of a lock service: {EXAMPLE}")
    try:
        parts = parse_after_scheme(
            rest, default_port=PORTS[kind], default_name=DEFAULT_FOLDER, variables="ACTONCE_LOCK"
        )
    except AddressInvalid as error:
        raise ConfigError(f"{shown!r} is not the URL of a lock service, since {error}: {EXAMPLE}") from None
    return make_lock_address(kind, parts, tls=bool(plus))


def make_lock_address(scheme: str, parts: NatsUrl, *, tls: bool) -> LockAddress:
    """The address with the hosts, the name and the credentials of `parts`."""
    return LockAddress(
        scheme=scheme,
        tls=tls,
        hosts=tuple(map(str, parts.hosts)),
        folder=parts.name,
        user=parts.user,
        password=parts.password,
        credentials_file=parts.credentials_file,
    )
