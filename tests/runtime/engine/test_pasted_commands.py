"""A command that the log suggests can be pasted into a shell, whatever the task's id holds."""

import re
import shlex

from tests.agents import new_agent

from actonce import NonRetryable
from actonce.testing import Harness


def test_the_retry_of_a_failed_task_is_quoted(caplog):
    agent = new_agent("shop")

    @agent.task("book")
    async def book(ctx, payload):
        raise NonRetryable("no such item")

    with Harness(agent) as bot:
        task = bot.submit("book", key="a b>#1; ls")
    (command,) = re.findall(r"`(actonce dead retry [^`]+)`", caplog.text)
    assert shlex.split(command) == ["actonce", "dead", "retry", task.id]
