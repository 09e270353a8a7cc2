"""Telegram, Slack and Discord on the loopback interface, as their documentation describes them."""

import contextlib
import importlib

from tests.marks import require

NAMES = ("telegram", "slack", "discord")


@contextlib.contextmanager
def serving(name):
    """A running service. Its `declare(agent, **options)` makes a public channel that is pointed at it."""
    require("aiohttp")
    channel = getattr(require(f"actonce.channels.{name}"), name.title())
    server = importlib.import_module(f"{__name__}.{name}").Server()
    server.name = name
    server.declare = lambda agent, **options: channel(agent, **(server.options | options))
    try:
        yield server
    finally:
        server.close()
