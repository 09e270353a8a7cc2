"""A chat with `retention="forever"` stays whole. Without it there is a notice, and an empty chat leaves the list."""

import asyncio
import logging

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.chatting import answer, chats, person
from tests.simulation.chats.keeping import PHOTO, make_agent, start
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce import ConfigError
from actonce.cli.show import status_lines
from actonce.storage.retention import Retention

DAY_S = 86_400
SOON = {"forget_after_s": 5}


async def restart_after(lab, days):
    """Start all replicas again with `lab.program`, and wait until they have swept."""
    await asyncio.sleep(5)
    for name in lab.names:
        lab.kill(name)
    lab.skip_time(days * DAY_S)
    for name in lab.names:
        lab.start(name)
    await asyncio.sleep(30)


async def after_days(operator, days):
    """Returns Ada, with a new token."""
    await restart_after(operator.lab, days)
    return await person(operator)


async def fill(user):
    """Returns the messages of a chat with a photo, tool calls and a reminder."""
    page = Page(user, "1")
    await page.say("a photo", PHOTO)
    await page.say("remind 1")
    await asyncio.sleep(3)
    await page.load()
    await page.say("thanks")
    messages = (await reopen(user, "1")).messages
    assert (len(messages), PHOTO in str(messages), screen(messages)[4]) == (7, True, "Reminder: remind 1")
    return messages


@pytest.mark.parametrize("retention", ["forever", None])
def test_only_a_chat_that_is_kept_forever_is_whole_on_a_replaced_replica_after_400_days(retention):
    async def scenario():
        operator = await start("ab", settings=SOON, retention=retention, reminder_retention=retention)
        lab = operator.lab
        messages = await fill(await person(operator))
        ada = await after_days(operator, 400)
        lab.kill("b")
        lab.wipe("b")
        lab.start("b")
        await lab.sure(lambda: lab.is_formed() and lab.converged() and not lab.lacking_blobs())
        lab.kill("a")
        ada.at = "b"
        assert ((await reopen(ada, "1")).messages, await chats(ada)) == ((messages, ["1"]) if retention else ([], []))

    run(scenario)


async def is_whole_after_a_deploy_without_its_kinds():
    operator = await start(settings=SOON)
    messages = await fill(await person(operator))
    operator.lab.program = renamed = make_agent(kind="assist")
    del renamed.tasks["reminder"]
    await restart_after(operator.lab, 30)
    operator.lab.program = make_agent()
    return (await reopen(await after_days(operator, 0), "1")).messages == messages


def test_a_deploy_that_renames_the_chat_and_removes_the_reminders_kind_loses_nothing():
    assert run(is_whole_after_a_deploy_without_its_kinds)


def test_an_undeclared_kind_that_falls_back_to_the_default_is_caught(bug_patch):
    of_kind = Retention.of_kind
    bug_patch.setattr(Retention, "of_kind", lambda self, kind: of_kind(self, kind) * (kind in self._agent.tasks))
    assert not run(is_whole_after_a_deploy_without_its_kinds)


def test_a_removed_kind_still_expires_if_the_agent_keeps_nothing_forever():
    async def scenario():
        operator = await start(settings=SOON, retention="1000d", reminder_retention="1000d")
        messages = await fill(await person(operator))
        del operator.lab.program.tasks["reminder"]
        ada = await after_days(operator, 30)
        assert screen((await reopen(ada, "1")).messages) == screen(messages[:4] + messages[5:])

    run(scenario)


def test_a_mistaken_retention_is_refused_with_the_spelling_of_forever():
    for mistaken in ("never", "Forever", float("inf"), 0):
        with pytest.raises(ConfigError, match=r"is not a duration.*retention='forever'"):
            new_agent("diary").task("reply", retention=mistaken)


def test_a_chat_is_listed_while_it_has_a_turn_memory_or_a_reminder():
    async def scenario():
        operator = await start(settings=SOON, retention=None)
        ada = await person(operator)
        texts = {"said": "remind 1", "empty": "hi", "memory": "note", "empty too": "hi", "due": f"remind {90 * DAY_S}"}
        for chat, text in texts.items():
            await answer(ada, text, chat)
            await asyncio.sleep(3)
        ada = await after_days(operator, 30)
        await answer(ada, "hi", "new")
        ids, page = [], {"earlier": ""}
        while page["earlier"] is not None:
            page = await ada.ask(f"GET /chat/reply?limit=1&cursor={page['earlier']}")
            ids.append([chat["id"] for chat in page["chats"]])
        assert ids == [["new"], ["due"], ["memory"], ["said"]]
        assert await ada.ask("DELETE /chat/reply/empty") == {"id": "empty"}  # which still has its title

    run(scenario)


async def notices(operator):
    status = await operator.ask("GET /status")
    assert (status["degraded"], (await operator.ask("GET /readyz"))["degraded"]) == ([], [])
    assert [line for line in status_lines(status) if line.startswith("notice: ")] == [
        f"notice: {notice}" for notice in status["notices"]
    ]
    return status["notices"]


@pytest.mark.modes(guard="available")
def test_chats_that_expire_by_default_get_a_notice_with_the_cure_also_after_a_restart(caplog):
    async def scenario():
        operator = await start(retention=None)
        await answer(operator, "hi", "of no user")
        assert await notices(operator) == []
        for _ in range(2):
            await answer(await person(operator), "hi", "1")
        (notice,) = await notices(operator)
        assert "after 7 days" in notice
        assert """`retention="forever"` on the task 'reply'""" in notice
        await restart_after(operator.lab, 0)
        assert await notices(operator) == [notice]
        assert caplog.record_tuples == [("actonce.chats", logging.WARNING, notice)] * 2

    run(scenario)


@pytest.mark.parametrize(
    ("retention", "reminder_retention", "noticed"),
    [("forever", "forever", 0), ("7d", None, 0), ("forever", "7d", 0), ("forever", None, 1)],
)
def test_a_declared_retention_gets_no_notice_but_a_forgotten_reminder_does(retention, reminder_retention, noticed):
    async def scenario():
        operator = await start(retention=retention, reminder_retention=reminder_retention)
        await fill(await person(operator))
        assert ["on the task 'reminder'" in notice for notice in await notices(operator)] == [True] * noticed

    run(scenario)
