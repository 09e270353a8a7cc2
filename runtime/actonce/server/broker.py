"""A replica's NATS broker: its options, and the engine's view of it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from actonce.core.errors import ConfigError
from actonce.core.extras import needs_extra
from actonce.core.world import Broker
from actonce.model.agent import Agent
from actonce_transports import Tls, TransportError, WebsocketTransport
from actonce_transports.address import check_secret, normalize_address
from actonce_transports.nats_address import NatsUrl, is_nats_url, merge_nats_urls, parse_nats_url
from actonce_transports.tls_service import ServiceTls

JOURNAL_CHARS = 10
"""Of the journal's id, in a mailbox. They tell apart two replicas that have one name by mistake."""


@dataclass(frozen=True, slots=True)
class BrokerSetup:
    """The broker that `join` names."""

    url: NatsUrl
    tls: Tls | None

    def check(self, *, secret: bytes | None, advertise: str | None) -> None:
        """
        Raises:
            ConfigError: the broker cannot be used with these options.
        """
        if advertise:
            raise ConfigError(f"advertise={advertise!r}: a replica that joins through NATS is reached through NATS")
        try:
            with needs_extra("nats"):
                import actonce_transports.nats  # noqa: F401
            ServiceTls(self.tls)
            for host in self.url.hosts:
                check_secret(host, secret)
        except (ImportError, TransportError) as error:
            raise ConfigError(f"{self.url}: {error}") from None


def open_transport(
    setup: BrokerSetup | None, *, name: str, journal: str, follow: bool, heartbeat_s: float, **options: Any
) -> tuple[WebsocketTransport, Broker | None]:
    """A replica's transport, not yet started, and its broker. `options` are those of `WebsocketTransport`."""
    if setup is None:
        return WebsocketTransport(**options), None
    from actonce_transports.nats import NatsTransport

    transport = NatsTransport(
        setup.url,
        mailbox=f"{name.replace('.', '_')}-{journal[-JOURNAL_CHARS:]}",
        listed=not follow,
        broker_tls=setup.tls,
        echo_s=heartbeat_s,
        **options,
    )
    return transport, transport.broker


def read_join(
    join: Sequence[str], *, agent: object, tls: Tls | None, has_directory: bool = False
) -> tuple[tuple[str, ...], BrokerSetup | None]:
    """The addresses to join, in their normal form and without credentials, and the broker among them.

    Raises:
        ConfigError: a NATS URL is invalid, there are several brokers, or there are TLS options for none.
    """
    direct = tuple(normalize_address(address) for address in join if not is_nats_url(address))
    urls = [address for address in join if is_nats_url(address)]
    if not urls:
        if tls is not None and not has_directory:
            raise ConfigError("--nats-tls-ca, -cert and -key (nats_tls=) need --join nats://HOST:4222/NAME")
        return direct, None
    name = agent.name.replace(".", "_") if isinstance(agent, Agent) else "none"  # `Setup.check` refuses that
    try:
        url = merge_nats_urls([parse_nats_url(url, default_name=name) for url in urls])
    except TransportError as error:
        raise ConfigError(f"--join: {error}") from None
    url = replace(url, tls=url.tls or tls is not None)
    return (str(url), *direct), BrokerSetup(url, tls)
