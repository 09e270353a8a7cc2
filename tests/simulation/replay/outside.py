"""The world outside a handler, which changes between its runs."""

import itertools

from actonce.core.app import VERSION_VARIABLE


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
    bot.skip("1m")
    task.signal(signal, True)
