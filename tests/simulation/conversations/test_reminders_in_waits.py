"""What handlers see when a reminder runs while a turn waits for a person."""

import asyncio

import pytest
from tests.agents import new_agent

from actonce import FileSink, TaskFailed, WaitTimeout

ADA = ("chat", "ada")


@pytest.fixture
def begin(run_agent, tmp_path):
    """Starts a bot with an hourly reminder, the history [1, 2, 3], and an open turn."""

    def start(turn, remind, kind="remind", every="1h"):
        agent = new_agent("bot")
        agent.sink("room", FileSink(tmp_path / "room.jsonl"))
        agent.task("remind", retries=0)(remind)

        @agent.task("chat", conversation=lambda text: "ada", interrupt=lambda text: text == "stop", retries=0)
        async def chat(ctx, text):
            if text == "prepare":
                for number in (1, 2, 3):
                    history(ctx).append(number)
                await ctx.schedule("tea", kind, "tea", every=every)
            if text == "tea":
                return await remind(ctx, text)
            return await turn(ctx) if text == "buy" else text

        bot = run_agent(agent)
        bot.submit("chat", "prepare").result()
        return bot, bot.submit("chat", "buy")

    return start


def history(ctx):
    return ctx.conversation.list("history")


def stored(bot, name="history"):
    return bot.memory(name, conversation=ADA)


def approve(task):
    task.signal("approval", True)
    return task.result()


async def asks(ctx):
    seen = list(history(ctx))
    history(ctx).append("buy")
    await ctx.post("room", seen)
    await ctx.wait_for("approval")
    history(ctx).append("bought")
    return seen


async def says(ctx, text):
    history(ctx).append(text)
    await ctx.post("room", text)


def test_reminders_are_on_time_and_messages_stay_behind(begin):
    bot, turn = begin(asks, says)
    later = bot.submit("chat", "later")
    bot.skip("121m")
    assert bot.posts() == [[1, 2, 3], "tea", "tea"]
    assert later.state != "done"
    bot.crash()
    assert approve(turn) == [1, 2, 3]
    assert stored(bot) == [1, 2, 3, "tea", "tea", "buy", "bought"]


def test_a_sleeping_turn_is_not_passed(begin):
    bot, _ = begin(lambda ctx: ctx.sleep("90m"), says)
    bot.skip("89m")
    assert bot.posts() == []
    bot.skip("2m")
    assert bot.posts() == ["tea"]


def test_frequent_reminders_let_the_work_of_a_branch_end(begin):
    async def buy(ctx):
        async def ask():
            await asyncio.sleep(70)
            await ctx.post("room", "Buy?")

        await asyncio.gather(ctx.wait_for("approval"), ask())

    bot, turn = begin(buy, says, every="1m")
    bot.skip("200s")
    assert bot.posts()[:3] == ["tea", "tea", "Buy?"]
    approve(turn)


def test_the_turn_still_sees_what_reminders_have_trimmed(begin):
    async def remind(ctx, text):
        await says(ctx, text)
        history(ctx).trim(2)

    bot, turn = begin(asks, remind)
    bot.skip("181m")
    assert bot.posts().count("tea") == 3
    assert approve(turn) == [1, 2, 3]
    assert stored(bot) == ["tea", "tea", "buy", "bought"]


@pytest.mark.parametrize(
    ("remove", "left"),
    [
        (lambda ctx: history(ctx).clear(), []),
        (lambda ctx: ctx.conversation.__delitem__("history"), []),
        (lambda ctx: history(ctx).pop(), [1, 2]),
        (lambda ctx: history(ctx).trim(1), [3]),
    ],
)
def test_the_turn_removes_only_what_it_has_seen(begin, remove, left):
    async def buy(ctx):
        assert len(history(ctx)) == 3
        await ctx.wait_for("approval")
        remove(ctx)
        return list(history(ctx))

    bot, turn = begin(buy, says)
    bot.skip("61m")
    assert approve(turn) == left
    assert stored(bot) == [*left, "tea"]


@pytest.mark.parametrize("reads_in_step", [False, True])
@pytest.mark.parametrize("memory", [lambda ctx: ctx.conversation, lambda ctx: ctx.conversation.map("m")])
def test_both_change_one_value(begin, memory, reads_in_step):
    calls = []

    def model(prompt):
        calls.append(prompt)

    async def buy(ctx):
        log = await ctx.step("read", memory(ctx).get, "log", "") if reads_in_step else memory(ctx).get("log", "")
        await ctx.step("model", model, "turn")
        await ctx.wait_for("approval")
        memory(ctx)["log"] = log + "T"

    async def remind(ctx, text):
        log = memory(ctx).get("log", "")
        await ctx.step("model", model, f"reminder after {log!r}")
        await says(ctx, text)
        memory(ctx)["log"] = log + "R"
        return log + "R"

    bot, turn = begin(buy, remind)
    bot.skip("61m")
    assert bot.posts() == ["tea"]
    bot.crash()
    approve(turn)
    assert bot.tasks("remind")[0].result() == "TR"
    assert (bot.posts(), calls, stored(bot)) == (["tea"], ["turn", "reminder after ''"], [1, 2, 3, "tea"])


def test_after_its_wait_the_turn_sees_values_that_it_had_not_used(begin):
    async def buy(ctx):
        ctx.conversation.get("zone")
        ctx.conversation.counter("turns").add()
        await ctx.wait_for("approval")
        return ctx.conversation["nudges"], ctx.conversation.counter("turns").value

    async def remind(ctx, text):
        ctx.conversation.get("zone")
        ctx.conversation.counter("turns").add()
        ctx.conversation["nudges"] = ctx.conversation.get("nudges", 0) + 1

    bot, turn = begin(buy, remind)
    bot.skip("121m")
    assert list(approve(turn)) == [2, 3]


def test_a_summary_from_a_step_does_not_undo_the_turn(begin):
    async def remind(ctx, text):
        items = list(history(ctx))
        summary = await ctx.step("summary", lambda: " ".join(map(str, items)))
        history(ctx).clear()
        history(ctx).append(summary)
        await ctx.post("room", text)

    bot, turn = begin(asks, remind)
    bot.skip("61m")
    assert approve(turn) == [1, 2, 3]
    assert (stored(bot), bot.posts()) == (["1 2 3 buy bought"], [[1, 2, 3], "tea"])


@pytest.mark.parametrize("in_tool", [False, True])
def test_both_would_order_the_same_cart(begin, in_tool):
    orders = []

    async def order(ctx, text=None):
        cart = await ctx.step("plan", list, list(history(ctx)))

        async def tool():
            await ctx.effect("order", orders.append, cart)

        if cart and (text or await ctx.wait_for("approval")):
            await (ctx.step("tool", tool) if in_tool else tool())
            history(ctx).clear()

    bot, turn = begin(order, order)
    bot.skip("61m")
    approve(turn)
    bot.tasks("remind")[0].result()
    assert orders == [[1, 2, 3]]


def test_an_effect_that_shares_nothing_is_on_time(begin):
    sent = []

    async def remind(ctx, text):
        history(ctx).append(text)
        await ctx.effect("sms", sent.append, text)

    bot, _ = begin(asks, remind)
    bot.skip("61m")
    assert sent == ["tea"]


def test_a_reserved_name_keeps_the_reminder_back(begin):
    def remind(ctx, text):
        ctx.conversation.reserve("history")
        ctx.post("room", history(ctx)[-1])

    bot, turn = begin(asks, remind)
    bot.skip("61m")
    approve(turn)
    assert bot.posts() == [[1, 2, 3], "bought"]


@pytest.mark.parametrize("turn_first", [False, True])
def test_both_ask_and_either_is_answered_first(begin, turn_first):
    async def buy(ctx):
        ctx.conversation["count"] = ctx.conversation.get("count", 0) + 1
        seen = await asks(ctx)
        history(ctx).trim(2)
        return seen

    async def remind(ctx, text):
        count = ctx.conversation.get("count", 0)
        seen = list(history(ctx))
        await ctx.wait_for("approval")
        await says(ctx, text)
        ctx.conversation["count"] = count + 1
        return seen

    bot, turn = begin(buy, remind)
    bot.skip("61m")
    [reminder] = bot.tasks("remind")
    if not turn_first:
        reminder.signal("approval", True)
        assert bot.posts()[-1] == "tea"
    assert approve(turn) == (approve(reminder) if turn_first else reminder.result()) == [1, 2, 3]
    assert (stored(bot), stored(bot, "count")) == (["buy", "bought", "tea"], 2)


@pytest.mark.parametrize("in_step", [False, True])
def test_a_reminder_stops_if_its_approved_rewrite_would_undo_the_turn(begin, in_step):
    async def remind(ctx, text):
        items = list(history(ctx))
        summary = await ctx.step("summary", lambda: str(items)) if in_step else str(items)
        await ctx.post("room", summary)
        await ctx.wait_for("approval")
        history(ctx).clear()
        history(ctx).append(summary)

    bot, turn = begin(asks, remind)
    bot.skip("61m")
    approve(turn)
    with pytest.raises(TaskFailed, match="reserve"):
        approve(bot.tasks("remind")[0])
    assert stored(bot) == [1, 2, 3, "buy", "bought"]


def test_a_message_answers_the_latest_question(begin):
    async def remind(ctx, text):
        return await ctx.next_message()

    bot, turn = begin(lambda ctx: ctx.next_message(), remind)
    bot.skip("61m")
    bot.submit("chat", "green")
    bot.submit("chat", "yes")
    assert (bot.tasks("remind")[0].result(), turn.result()) == ("green", "yes")


def test_a_sleeping_reminder_delays_neither_an_answer_nor_a_deadline(begin):
    async def buy(ctx):
        answer = await ctx.next_message()
        with pytest.raises(WaitTimeout):
            await ctx.wait_for("approval", timeout="1m")
        await ctx.post("room", answer)

    async def remind(ctx, text):
        await ctx.sleep("1d")

    bot, _ = begin(buy, remind)
    bot.skip("61m")
    bot.submit("chat", "yes")
    bot.skip("2m")
    assert bot.posts() == ["yes"]


def test_a_passing_reminder_takes_no_messages(begin):
    async def buy(ctx):
        await ctx.wait_for("approval")
        return await ctx.take_messages()

    async def remind(ctx, text):
        await ctx.post("room", await ctx.take_messages())

    bot, turn = begin(buy, remind, kind="chat")
    bot.submit("chat", "and milk")
    bot.skip("61m")
    assert (bot.posts(), approve(turn)) == ([[]], ["and milk"])


@pytest.mark.parametrize("has_finished", [False, True])
def test_stop_ends_the_turn_and_a_reminder_that_has_not_finished(begin, has_finished):
    async def remind(ctx, text):
        history(ctx).pop()
        if not has_finished:
            await ctx.wait_for("approval")

    bot, turn = begin(asks, remind)
    bot.skip("61m")
    assert bot.submit("chat", "stop").result() == "stop"
    assert turn.state == "interrupted"
    assert stored(bot) == ([1, 2] if has_finished else [1, 2, 3])


def test_an_erasure_takes_the_copies_of_trimmed_items(begin):
    async def remind(ctx, text):
        history(ctx).trim(1)

    bot, turn = begin(asks, remind)
    bot.skip("61m")
    bot.erase_conversation(*ADA)
    assert bot._replica.engine.ledger.view_of(turn.id).steps_of(turn.id) == []
    assert approve(bot.submit("chat", "buy")) == []


@pytest.mark.parametrize("by_reminder", [False, True])
def test_a_handlers_erasure_follows_the_turn_and_covers_both(begin, by_reminder):
    async def buy(ctx):
        await ctx.post("room", await asks(ctx))
        if not by_reminder:
            await ctx.erase_conversation()

    async def remind(ctx, text):
        await says(ctx, text)
        if by_reminder:
            await ctx.erase_conversation()

    bot, turn = begin(buy, remind)
    bot.skip("61m")
    [reminder] = bot.tasks("remind")
    turn.signal("approval", True)
    bot.skip("1m")
    assert bot.posts() == [[1, 2, 3], "tea", [1, 2, 3]]
    assert (turn.state, reminder.state) == ("erased", "erased")


def test_a_turn_that_has_used_too_much_to_note_is_not_disturbed(begin):
    async def buy(ctx):
        found = [ctx.conversation.get(f"{number:200}") for number in range(300)]
        await ctx.wait_for("approval")
        return any(found)

    async def remind(ctx, text):
        ctx.conversation[f"{299:200}"] = text
        await ctx.post("room", text)

    bot, turn = begin(buy, remind)
    bot.skip("61m")
    assert (bot.posts(), approve(turn), stored(bot, f"{299:200}")) == (["tea"], False, "tea")
