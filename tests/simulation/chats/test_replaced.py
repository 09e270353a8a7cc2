"""A failed turn that its user has replaced needs no operator, and a turn that an operator retries shows in its chat."""

import asyncio

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.outages import (
    AgUi,
    AiSdk,
    OpenAi,
    Plain,
    Shop,
    UnnamedOpenAi,
    dead_letters,
    open_shop,
    retry_all,
    retry_in_bulk,
    select_for_retry,
)
from tests.simulation.chats.ui_pages import reopen, screen

from actonce.facade.commands import Commands
from actonce.features.chats.replacements import Replacements

NAMED = [(client, history) for client in (AiSdk, AgUi, OpenAi) for history in ("client", "agent")]
ALL = [*NAMED, (Plain, "client"), (Plain, "agent"), (UnnamedOpenAi, "client")]
RELEASES = ["current", "0.5.0"]


def store_as(release, monkeypatch):
    """Release 0.5.0 stores the same turns, but marks none. Returns a function that upgrades from it."""
    if release == "0.5.0":
        monkeypatch.setattr(Replacements, "replace", lambda self, task: None)

    async def upgrade(user):
        if release == "0.5.0":
            assert [row for row in await dead_letters(user) if is_replaced(user, row["task"])]
            monkeypatch.undo()
            user.lab.restart("a")
            await asyncio.sleep(15)

    return upgrade


def is_replaced(user, task):
    return user.lab.engine(user.at).replacements.is_replaced(task)


async def orders_after_trying_again(client, history, upgrade=None, pause_s=0):
    shop, user = await open_shop(history=history)
    page = client(user)
    await page.say("lamp")
    await page.try_again()
    await asyncio.sleep(pause_s)
    shop.is_down = False
    await page.try_again()
    await asyncio.sleep(pause_s)
    if upgrade is not None:
        await upgrade(user)
    waiting = (await user.ask("GET /activity"))["dead_letters"]
    await retry_all(user)
    return shop.orders, waiting


@pytest.mark.parametrize("pause_s", [0, 30], ids=["resident", "archived"])
@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize(("client", "history"), ALL)
def test_a_message_that_was_tried_again_is_no_dead_letter(client, history, release, pause_s, monkeypatch):
    assert run(orders_after_trying_again, client, history, store_as(release, monkeypatch), pause_s) == (["lamp"], 0)


def test_the_planted_bug_of_keeping_replaced_turns_orders_three_lamps(bug_patch):
    bug_patch.setattr(Replacements, "replace", lambda self, task: None)
    assert run(orders_after_trying_again, AiSdk, "client") == (["lamp"] * 3, 2)


@pytest.mark.parametrize(
    ("client", "history", "release"),
    [*((*case, "current") for case in NAMED), *((client, "client", "0.5.0") for client in (AiSdk, AgUi, OpenAi))],
)
def test_an_edit_replaces_its_message_and_later_ones_but_no_earlier(client, history, release, monkeypatch):
    async def scenario():
        upgrade = store_as(release, monkeypatch)
        shop, user = await open_shop(history=history)
        page = client(user)
        for text in ("desk", "lamp", "bulb"):
            await page.say(text)
        shop.is_down = False
        await page.edit_message(1, "chair")
        await upgrade(user)
        assert [row["continued"] for row in await dead_letters(user)] == [True]
        await retry_all(user)
        assert shop.orders == ["chair", "desk"]

    run(scenario)


@pytest.mark.parametrize(("client", "history"), NAMED)
def test_an_edit_of_the_first_message_replaces_it(client, history):
    async def scenario():
        _, user = await open_shop(history=history)
        page = client(user)
        await page.say("lamp")
        await page.edit_message(0, "desk")
        assert [row["task"] for row in await dead_letters(user)] == [(await user.turns())[-1]["task"]]

    run(scenario)


@pytest.mark.parametrize(("client", "history"), ALL[:-1])
def test_other_messages_replace_nothing_but_continue_the_chat(client, history):
    async def scenario():
        shop, user = await open_shop(history=history)
        page = client(user)
        await page.say("lamp")
        await page.say("desk")
        user.lab.restart("a")
        await asyncio.sleep(30)
        assert [row["continued"] for row in await dead_letters(user)] == [True, False]
        shop.is_down = False
        await retry_all(user)
        assert shop.orders == ["lamp", "desk"]

    run(scenario)


@pytest.mark.parametrize(("client", "history"), NAMED)
def test_a_message_that_is_typed_again_replaces_the_failed_one(client, history):
    async def scenario():
        shop, user = await open_shop(history=history)
        page = client(user)
        await page.say("lamp")
        shop.is_down = False
        await page.say("lamp")
        await retry_all(user)
        assert shop.orders == ["lamp"]

    run(scenario)


@pytest.mark.parametrize(("client", "history"), [(AiSdk, "client"), (OpenAi, "agent"), (Plain, "agent")])
def test_the_same_words_after_an_answer_replace_nothing_but_continue_the_chat(client, history):
    async def scenario():
        shop, user = await open_shop(history=history)
        page = client(user)
        await page.say("yes")
        shop.is_down = False
        await page.say("hello")
        await page.say("yes")
        assert [(row["continued"], is_replaced(user, row["task"])) for row in await dead_letters(user)] == [
            (True, False)
        ]

    run(scenario)


def test_a_tab_that_is_behind_replaces_nothing():
    async def scenario():
        _, user = await open_shop()
        await AiSdk(user).say("lamp")
        await AiSdk(user).say("desk")
        assert [is_replaced(user, row["task"]) for row in await dead_letters(user)] == [False, False]

    run(scenario)


def test_equal_tasks_that_a_program_submits_replace_nothing():
    async def scenario():
        _, user = await open_shop()
        for key in "12":
            await user.lab.outcome("reply", {"chat": "ada", "text": "lamp"}, key)
        assert [is_replaced(user, row["task"]) for row in await dead_letters(user)] == [False, False]

    run(scenario)


def test_a_retry_that_names_a_replaced_turn_runs_it():
    async def scenario():
        shop, user = await open_shop()
        page = AiSdk(user)
        await page.say("lamp")
        await page.edit_message(0, "desk")
        lamp, desk = (await user.ask("GET /tasks"))[::-1]
        assert [(row["state"], row["replaced"]) for row in (lamp, desk)] == [("dropped", True), ("failed", False)]
        await user.ask(f"POST /retry/{lamp['task']}", {})
        await asyncio.sleep(1)
        assert [row["task"] for row in await dead_letters(user)] == [desk["task"]]
        shop.is_down = False
        await user.ask(f"POST /retry/{lamp['task']}", {})
        await asyncio.sleep(1)
        assert shop.orders == ["lamp"]

    run(scenario)


@pytest.mark.parametrize("release", RELEASES)
def test_a_bulk_retry_skips_turns_that_were_replaced_or_continued_since_it_selected_them(release, monkeypatch):
    async def scenario():
        store_as(release, monkeypatch)
        shop, user = await open_shop()
        pages = {item: AiSdk(user, item) for item in ("lamp", "desk", "bulb")}
        for item, page in pages.items():
            await page.say(item)
        refs = await select_for_retry(user)
        shop.is_down = False
        await pages["lamp"].try_again()
        await pages["desk"].say("table")
        assert await retry_in_bulk(user, refs, skip_continued=True) == ["replaced", "continued", None]
        await asyncio.sleep(1)
        assert shop.orders == ["lamp", "table", "bulb"]

    run(scenario)


def test_an_edit_stops_the_later_messages_that_are_still_queued():
    async def scenario():
        shop, user = await open_shop()
        shop.is_down, shop.think_s = False, 5
        page = AiSdk(user)
        saying = []
        for text in ("lamp", "bulb"):
            saying.append(asyncio.create_task(page.say(text)))
            await asyncio.sleep(1)
        await page.edit_message(0, "desk")
        await asyncio.gather(*saying)
        assert shop.orders == ["desk"]

    run(scenario)


# Children and failure hooks


class DelegatingShop(Shop):
    """Leaves the order to a child. Its failure hook needs the model too."""

    hook_s = 0

    async def reply(self, ctx, message):
        if message["text"] == "paid lamp":
            await ctx.effect("buy", self.buy, "deposit")
        child = await ctx.spawn("order", message["text"])
        return "Later." if message["text"] == "later" else await ctx.gather(child)

    async def order(self, ctx, item):
        await ctx.effect("buy", self.buy, await ctx.step("model", self.model, item))

    async def apologize(self, ctx, failure):
        await asyncio.sleep(self.hook_s)
        await ctx.step("model", self.model, "sorry")

    def declare(self, agent):
        agent.task("order", retries=0)(self.order)
        agent.on_failure("reply", retries=0)(self.apologize)


async def dead_kinds(user):
    return sorted(row["task"].partition("/")[0] for row in await dead_letters(user))


@pytest.mark.parametrize(("hook_s", "pause_s"), [(0, 1), (0, 30), (5, 0)], ids=["resident", "archived", "late hook"])
def test_the_children_and_hooks_of_a_replaced_turn_go_with_it(hook_s, pause_s):
    async def scenario():
        shop = DelegatingShop()
        shop.hook_s = hook_s
        _, user = await open_shop(shop=shop, declare=shop.declare)
        page = AiSdk(user)
        await page.say("lamp")
        await asyncio.sleep(pause_s)
        assert len(await dead_letters(user)) == (2 if hook_s else 3)
        await page.edit_message(0, "desk")
        await asyncio.sleep(10)
        assert await dead_kinds(user) == ["failure:reply", "order", "reply"]
        shop.is_down = False
        await retry_all(user)
        assert shop.orders == ["desk"]

    run(scenario)


@pytest.mark.parametrize(("text", "kind"), [("paid lamp", "failure:reply"), ("later", "order")])
def test_a_hook_with_effects_to_undo_and_a_child_of_an_answered_turn_still_need_an_operator(text, kind):
    async def scenario():
        shop = DelegatingShop()
        _, user = await open_shop(shop=shop, declare=shop.declare)
        page = AiSdk(user)
        await page.say(text)
        await asyncio.sleep(1)
        shop.is_down = False
        await page.edit_message(0, "desk")
        assert await dead_kinds(user) == [kind]
        assert [row["continued"] for row in await dead_letters(user)] == [False]

    run(scenario)


def test_a_deleted_chat_leaves_no_dead_letter():
    async def scenario():
        shop = DelegatingShop()
        _, user = await open_shop(shop=shop, declare=shop.declare)
        await AiSdk(user).say("lamp")
        await asyncio.sleep(1)
        tasks = [row["task"] for row in await dead_letters(user)]
        await user.ask("POST /erasures/reply/ada", {})
        await asyncio.sleep(5)
        assert await dead_letters(user) == []
        assert [is_replaced(user, task) for task in tasks] == [False] * 3

    run(scenario)


# "Try again" while an operator retries


async def orders_after_a_race(client, history, operator_at, lead_s, think_s):
    """The operator's retry is `lead_s` ahead of the user, who talks to replica a."""
    shop, user = await open_shop("abc", history=history)
    page = client(user)
    await page.say("lamp")
    await asyncio.sleep(1)
    operator = user.operator()
    operator.at = operator_at
    refs = await select_for_retry(operator)
    shop.is_down, shop.think_s = False, think_s

    async def retry():
        await asyncio.sleep(max(0, -lead_s))
        await retry_in_bulk(operator, refs)

    retrying = asyncio.create_task(retry())
    await asyncio.sleep(max(0, lead_s))
    await page.try_again()
    await retrying
    await asyncio.sleep(10)
    assert await dead_letters(user) == []
    return shop.orders


@pytest.mark.parametrize(("client", "history"), [(AiSdk, "client"), (OpenAi, "agent"), (Plain, "agent")])
@pytest.mark.parametrize(("lead_s", "think_s"), [(-0.5, 0), (0, 0), (0, 2), (1, 2)])
def test_trying_again_during_a_retry_orders_once(client, history, lead_s, think_s):
    assert run(orders_after_a_race, client, history, "b", lead_s, think_s) == ["lamp"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("client", "history"),
    [(AiSdk, "client"), pytest.param(AgUi, "agent", marks=pytest.mark.soak), (UnnamedOpenAi, "client")],
)
def test_trying_again_at_any_moment_of_a_retry_orders_once(client, history):
    for operator_at in "abc":
        for lead_s in (-0.002, 0.002):
            assert run(orders_after_a_race, client, history, operator_at, lead_s, 0) == ["lamp"], (operator_at, lead_s)


async def orders_after_an_unheard_retry():
    """The user's replica has a slow disk, so the turn's owner retries it before it hears that it is replaced."""
    shop, user = await open_shop("abc")
    page = AiSdk(user)
    await page.say("lamp")
    await asyncio.sleep(1)
    (row,) = await dead_letters(user)
    shop.is_down = False
    owner = user.avoid_owner(row["task"])
    user.lab.nodes[user.at].disk.sync_s = (0.5, 0.5)
    trying = asyncio.create_task(page.try_again())
    await asyncio.sleep(0.01)
    user.lab.engine(owner).commands.retry(row["task"], lambda state: None)
    await trying
    await asyncio.sleep(10)
    return shop.orders


def test_trying_again_waits_to_hear_of_a_retry_on_another_replica():
    assert run(orders_after_an_unheard_retry) == ["lamp"]


def test_the_planted_bug_of_not_waiting_until_the_mark_is_known_orders_twice(bug_patch):
    replace_turns = Commands.replace_turns

    def reply_before_the_disk(self, tasks, reply):
        replace_turns(self, tasks, lambda _: None)
        reply(None)

    bug_patch.setattr(Commands, "replace_turns", reply_before_the_disk)
    assert run(orders_after_an_unheard_retry) == ["lamp", "lamp"]


# Retried turns in the chat


@pytest.mark.parametrize("later", [0, 2, 12])
@pytest.mark.parametrize("item", ["lamp", "piano"])
def test_a_retried_turn_reaches_an_open_page_and_the_later_history(item, later):
    async def scenario():
        shop, user = await open_shop(pass_turn_ids=True)
        page = AiSdk(user)
        await page.say(item)
        shop.is_down = False
        for _ in range(later):
            await page.say("hello")
        await page.load()
        before = page.version
        await retry_all(user)
        await page.load()
        assert page.version != before
        if item == "piano":
            assert "approval-requested" in screen(page.messages)[1]
            await page.click(True, index=1)
            await page.load()
        assert screen(page.messages)[1].endswith(f"Ordered a {item}.")
        assert page.messages == (await reopen(user)).messages
        assert len(page.messages) == 2 + 2 * later
        await page.say("hello")
        answer = shop.payloads[-1]["messages"][1]
        assert answer["content"].endswith(f"Ordered a {item}.")
        assert "state" not in answer
        assert shop.orders == [item]

    run(scenario)
