"""A yes does not count for anything that a replay would show otherwise."""

import itertools
import runpy

import pytest
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World, say_yes

from actonce import WaitTimeout
from actonce.features.replay.approvals.unapproved import Unapproved
from actonce.testing import Harness


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


def show(ctx, how, text):
    if how == "post":
        return ctx.post("out", text)
    ctx.emit({"type": "approval", "question": text} if how == "event" else text)
    return ctx.step("shown", int)


def shop(handler, how="post", **options):
    agent = release(handler, conversation=lambda message: "ada", **options)
    if how == "chat text":
        agent.chat("job")
    return Harness(agent)


MESSAGE = {"chat": "ada", "text": "hello"}


@pytest.mark.parametrize("how", ["post", "event", "chat text"])
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("Pay Rp 1.250.000?", "Pay Rp 1.950.000?"),
        ("Pay $40?", "Pay £40?"),
        ("Change it by 40?", "Change it by -40?"),
        ("Take 40 off?", "Take 40% off?"),
        ("Deliver on 2027-01-05?", "Deliver on 2027-01-12?"),
        ("Meet at 10:30?", "Meet at 16:00?"),
        ("Pay to 1234567890?", "Pay to 1234567891?"),
        ("Pay $5 a year?", "Pay $5 a month?"),
    ],
)
def test_other_digits_signs_currencies_or_words_are_asked_again(world, how, old, new):
    async def job(ctx, payload):
        await show(ctx, how, world["text"])
        return await ctx.wait_for("approval")

    world.settings["text"] = old
    with shop(job, how) as bot:
        task = bot.submit("job", MESSAGE)
        world.deploy(bot, text=new)
        say_yes(bot, task)
        assert task.state == "held"
        say_yes(bot, task)
        assert task.result() is True


@pytest.mark.parametrize("how", ["event", "chat text"])
def test_other_words_without_a_deploy_are_asked_again_by_a_chat(world, how):
    async def job(ctx, payload):
        await show(ctx, how, world["text"])
        return await ctx.wait_for("approval")

    world.settings["text"] = "Pay each year?"
    with shop(job, "chat text") as bot:
        task = bot.submit("job", MESSAGE)
        bot.skip("1m")
        world.settings["text"] = "Pay each month?"
        say_yes(bot, task)
        assert task.state == "held"
        say_yes(bot, task)
        assert task.result() is True


@pytest.mark.parametrize("between", ["a step", "nothing"])
@pytest.mark.parametrize("note", ["id {}a7", "Searched in {}.5 ms", "worker-{} is on it"])
def test_a_note_that_may_differ_does_not_stop_an_approval_after_a_deploy(world, note, between):
    numbers = itertools.count(301)

    async def job(ctx, payload):
        with ctx.may_differ():
            await ctx.post("out", note.format(next(numbers)))
        if between == "a step":
            await ctx.step("fare", int)
        await ctx.post("out", "Book for 40 euros?")
        if await ctx.wait_for("approval"):
            await ctx.post("other", 40)

    with shop(job) as bot:
        task = bot.submit("job")
        world.deploy(bot)
        say_yes(bot, task)
        assert (task.state, bot.posts("other")) == ("done", [40])


@pytest.mark.parametrize(
    ("charges", "is_planted", "state"),
    [("the price", False, "failed"), ("a fee", False, "failed"), ("the price", True, "done")],
)
@pytest.mark.parametrize("how", ["post", "event"])
@pytest.mark.parametrize("between", ["a reminder", "an action"])
def test_any_action_after_an_unseen_price_is_stopped(world, monkeypatch, between, how, charges, is_planted, state):
    if is_planted:
        monkeypatch.setattr(Unapproved, "check", lambda *args: None)

    async def job(ctx, payload):
        await show(ctx, how, f"Pay {world['price']:.2f} euros?")
        try:
            await ctx.wait_for("approval", timeout="1h")
            await ctx.effect("ship", world.act, "ship")
            await ctx.sleep("1d")
        except WaitTimeout:
            await ctx.post("out", "Please answer")
            await ctx.wait_for("approval")
        await ctx.effect("charge", world.act, "charge", 100 * world["price"] if charges == "the price" else 300)

    with shop(job) as bot:
        task = bot.submit("job")
        bot.skip("2h") if between == "a reminder" else say_yes(bot, task)
        world.deploy(bot, price=595)
        if between == "a reminder":
            say_yes(bot, task)
        bot.skip("2d")
        assert (task.state, "charge 59500" in world.done) == (state, is_planted)


def test_a_post_to_another_sink_is_stopped_after_details_that_nobody_has_seen(world):
    async def job(ctx, payload):
        await ctx.post("out", world["text"])
        await ctx.post("out", "Buy the lamp?")
        await ctx.wait_for("approval")
        await ctx.effect("ship", world.act, "ship")
        await ctx.sleep("1d")
        await ctx.post("other", 40)

    world.settings["text"] = "5 left"
    with shop(job) as bot:
        task = bot.submit("job")
        say_yes(bot, task)
        world.deploy(bot, text="4 left")
        bot.skip("2d")
        assert (task.state, bot.posts("other")) == ("failed", [])


def test_a_loop_of_approvals_charges_the_new_price_once_it_is_approved(world):
    async def job(ctx, items):
        for item in items:
            await ctx.post("out", f"Buy {item} for {world['price']}?")
            if await ctx.wait_for("approval"):
                with ctx.may_differ():  # the replay gives the finished purchase the new price
                    await ctx.effect("buy", world.act, item, world["price"])

    with shop(job) as bot:
        task = bot.submit("job", ["tea", "milk"])
        say_yes(bot, task)
        world.deploy(bot, price=595)
        say_yes(bot, task)
        say_yes(bot, task)
        assert (task.state, world.done) == ("done", ["tea 585", "milk 595"])


# The policy "adapt"


@pytest.mark.parametrize("sent_by", ["effect", "post"])
def test_a_renamed_step_does_not_activate_another_voucher_than_was_sent(world, sent_by):
    async def job(ctx, payload):
        code = await ctx.step(world["text"], world.fresh)
        await (ctx.effect("mail", world.act, code) if sent_by == "effect" else ctx.post("out", f"Use {code} today"))
        await ctx.sleep("1h")
        await ctx.effect("activate", world.act, "activate", code)

    with shop(job, on_changed="adapt") as bot:
        task = bot.submit("job")
        world.deploy(bot, text="voucher")
        bot.skip("2h")
        assert (task.state, [*world.done, *bot.posts()]) in [("failed", ["code-1"]), ("failed", ["Use code-1 today"])]


DRAFTING = """
async def job(ctx, users):
    user = users[0]
    draft = await ctx.step("draft", world.write, user)
    await ctx.post("out", f"Send this? {draft}")
    if await ctx.wait_for("approval"):
        await ctx.effect("mail", world.act, draft)
"""


def test_a_task_that_has_drafted_again_for_a_new_step_succeeds(world, tmp_path):
    def load(name, text):
        (tmp_path / name).write_text(text)
        return release(runpy.run_path(str(tmp_path / name), {"world": world})["job"], on_changed="adapt")

    world.write = {"ann": "Dear Ann", "bob": "Dear Bob"}.get
    with Harness(load("old.py", DRAFTING)) as bot:
        task = bot.submit("job", ["ann", "bob"])
        bot.skip("1m")
        search = 'user = await ctx.step("search", max, users)'
        bot.deploy(load("new.py", DRAFTING.replace("user = users[0]", search)))
        say_yes(bot, task)
        say_yes(bot, task)
        assert (task.state, world.done) == ("done", ["Dear Bob"])
