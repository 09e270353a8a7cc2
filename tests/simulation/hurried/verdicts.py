"""Runs a story three times, and says how its handler fared."""

import logging
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from logging.handlers import BufferingHandler
from typing import Literal

from tests.agents import new_agent
from tests.simulation.hurried import outside
from tests.simulation.hurried.stories import Story

from actonce import Agent, CallableSink, Settings, TaskFailed
from actonce.testing import Harness, Task

CLASSES = ("right", "stopped", "wrong, told", "wrong, untold")
NEVER_UNLOAD = Settings(unload_after_s=1e7)


@dataclass(frozen=True)
class Outcome:
    kind: Literal["right", "stopped", "wrong"]
    detail: str


@dataclass(frozen=True)
class Verdict:
    told: list[str]
    """The failures and warnings of the developer's first test."""
    uninterrupted: Outcome
    replayed: Outcome

    @property
    def kind(self) -> str:
        """One of `CLASSES`, for the worse of the two runs."""
        kinds = {self.uninterrupted.kind, self.replayed.kind}
        if "wrong" in kinds:
            return "wrong, told" if self.told else "wrong, untold"
        return "stopped" if "stopped" in kinds else "right"

    @property
    def told_needlessly(self) -> bool:
        return self.kind == "right" and bool(self.told)

    @property
    def label(self) -> str:
        """The class, and for a right or stopped task whether the first test told of something."""
        return f"{self.kind}, told" if self.told and self.kind in ("right", "stopped") else self.kind


def judge(story: Story) -> Verdict:
    with complaints():  # Nobody reads the log in production.
        uninterrupted, replayed = live(story, replay=False), live(story, replay=True)
    return Verdict(first_test(story), uninterrupted, replayed)


def first_test(story: Story) -> list[str]:
    """Submit, answer and ask for the result in a strict test, while the world stands still.

    The test asserts nothing of its own, so all that it returns was said by Actonce.
    """
    with outside.fresh(), complaints() as told:
        try:
            with Harness(agent_of(story), strict=True) as bot:
                finish(story, bot, bot.submit(story.name, story.payload)).result()
        except (AssertionError, TaskFailed, TimeoutError) as error:
            told.append(f"{type(error).__name__}: {error}")
    return told


def live(story: Story, *, replay: bool) -> Outcome:
    """Run without `strict` while the world moves on, and ask the oracle."""
    with outside.fresh(), Harness(agent_of(story), settings=Settings() if replay else NEVER_UNLOAD) as bot:
        if story.crash_at and replay:
            bot.crash(at=story.crash_at)
        if story.crash_at:
            bot.at(story.crash_at, story.meanwhile)
        task = bot.submit(story.name, story.payload)
        if not story.crash_at:
            bot.skip("1h")
            story.meanwhile()
        try:
            result = finish(story, bot, task).result()
        except (AssertionError, TaskFailed, TimeoutError) as error:
            return Outcome("stopped", str(error))
        chat = [post["text"] for post in bot.posts()]
        return Outcome("right" if story.oracle(result, chat) else "wrong", f"{result!r}, chat {chat}")


def agent_of(story: Story) -> Agent:
    agent = new_agent("hurried")
    agent.sink("chat", CallableSink(print))
    agent.task(story.name)(story.handler)
    return agent


def finish(story: Story, bot: Harness, task: Task) -> Task:
    """Send the story's signal, or let its sleeps pass."""
    if story.signal is None:
        bot.skip("4d")
    elif task.state == "held":
        name, value = story.signal
        task.signal(name, value() if callable(value) else value)
    return task


@contextmanager
def complaints() -> Iterator[list[str]]:
    """Collect the warnings and errors of Actonce's log, and Python's warnings, in a list that is filled at the end."""
    told: list[str] = []
    handler = BufferingHandler(capacity=10_000)
    handler.setLevel(logging.WARNING)
    logger = logging.getLogger("actonce")
    logger.addHandler(handler)
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            warnings.simplefilter("ignore", ResourceWarning)
            yield told
    finally:
        logger.removeHandler(handler)
    told += [record.getMessage() for record in handler.buffer] + [str(warning.message) for warning in caught]
