"""A served chat stays whole. With a retention of its own it expires, and an empty chat leaves the list."""

import asyncio
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.chats.chatting import answer, chats, person
from tests.simulation.chats.keeping import PHOTO, make_agent, start
from tests.simulation.chats.ui_pages import Page, reopen, screen

from actonce import ConfigError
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


@pytest.mark.parametrize(
    ("retention", "reminder_retention", "stays"),
    [(None, None, True), ("forever", None, True), ("forever", "forever", True), ("7d", None, False)],
)
def test_a_chat_is_whole_on_a_replaced_replica_after_400_days(retention, reminder_retention, stays):
    async def scenario():
        operator = await start("ab", settings=SOON, retention=retention, reminder_retention=reminder_retention)
        lab = operator.lab
        messages = await fill(await person(operator))
        ada = await after_days(operator, 400)
        lab.kill("b")
        lab.wipe("b")
        lab.start("b")
        await lab.sure(lambda: lab.is_formed() and lab.converged() and not lab.lacking_blobs())
        lab.kill("a")
        ada.at = "b"
        assert ((await reopen(ada, "1")).messages, await chats(ada)) == ((messages, ["1"]) if stays else ([], []))

    run(scenario)


async def is_whole_after_a_deploy_without_its_kinds(retention="forever"):
    options = {"retention": retention, "reminder_retention": retention}
    operator = await start(settings=SOON, **options)
    messages = await fill(await person(operator))
    operator.lab.program = renamed = make_agent(kind="assist", **options)
    del renamed.tasks["reminder"]
    await restart_after(operator.lab, 30)
    operator.lab.program = make_agent(**options)
    return (await reopen(await after_days(operator, 0), "1")).messages == messages


@pytest.mark.parametrize("retention", ["forever", None])
def test_a_deploy_that_renames_the_chat_and_removes_the_reminders_kind_loses_nothing(retention):
    assert run(is_whole_after_a_deploy_without_its_kinds, retention)


def test_an_undeclared_kind_that_falls_back_to_the_default_is_caught(bug_patch):
    of_kind = Retention.of_kind
    bug_patch.setattr(Retention, "of_kind", lambda self, kind: of_kind(self, kind) * (kind in self._agent.tasks))
    bug_patch.setattr(Retention, "_may_be_lasting_chat", lambda self, kind: kind in self.lasting.chats)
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
        operator = await start(settings=SOON, retention="7d")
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


def test_a_chat_with_an_idle_time_does_not_outlast_its_memory():
    async def scenario():
        operator = await start(settings=SOON, retention=None, reminder_retention=None)
        tasks = operator.lab.program.tasks
        tasks["reply"] = replace(tasks["reply"], conversation_idle_s=3 * DAY_S)
        await fill(await person(operator))
        ada = await after_days(operator, 30)
        assert ((await reopen(ada, "1")).messages, await chats(ada)) == ([], [])

    run(scenario)


def test_a_deleted_chat_leaves_no_row_behind_for_good():
    async def scenario():
        operator = await start(settings=SOON, retention=None, reminder_retention=None)
        await fill(await person(operator))
        ada = await after_days(operator, 30)
        assert await ada.ask("DELETE /chat/reply/1") == {"id": "1"}
        await restart_after(operator.lab, 30)
        assert (await operator.ask("GET /status"))["archive"]["tasks"] == 0

    run(scenario)
