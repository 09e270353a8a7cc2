"""The world outside a handler, which changes between its runs."""

import itertools

from actonce.core.app import VERSION_VARIABLE
from actonce.testing.progress import wait_reason


class World:
    """What lies outside the handler's file: a value that differs in each call, and settings that a deploy changes."""

    def __init__(self, monkeypatch):
        self._monkeypatch = monkeypatch
        self.done = []
        self.settings = {"price": 585, "text": "One moment", "users": ["ann", "bob"]}
        self.fresh = map("code-{}".format, itertools.count(1)).__next__

    async def act(self, *what):
        self.done.append(" ".join(map(str, what)))

    def __getitem__(self, name):
        return self.settings[name]

    def deploy(self, bot, **settings):
        bot.skip("1m")
        self.settings |= settings
        self._monkeypatch.setenv(VERSION_VARIABLE, str(self.settings))
        bot.crash()


def say_yes(bot, task, signal="approval"):
    """Answer as a person does who has read the listing, which names the question's id where that is needed."""
    bot.skip("1m")
    needs_id = "(question " in wait_reason(bot._replica.engine, task.id)
    task.signal(signal, True, question=task.question(signal) if needs_id else None)
