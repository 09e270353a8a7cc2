"""In the default mode, a yes does not count for a number, a sign or a currency that a deploy has changed."""

import itertools
import runpy

import pytest
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World, say_yes

from actonce import WaitTimeout
from actonce.features.replay.approvals.unapproved import Unapproved
from actonce.features.replay.clock import Clock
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
    ],
)
def test_other_digits_signs_or_currencies_are_asked_again(world, how, old, new):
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
@pytest.mark.parametrize(("replay", "state"), [("lenient", None), ("exact", "held")])
def test_other_words_without_a_deploy_are_asked_again_only_by_an_exact_chat(world, how, replay, state):
    async def job(ctx, payload):
        await show(ctx, how, world["text"])
        return await ctx.wait_for("approval")

    world.settings["text"] = "Pay each year?"
    with shop(job, "chat text", replay=replay) as bot:
        task = bot.submit("job", MESSAGE)
        bot.skip("1m")
        world.settings["text"] = "Pay each month?"
        say_yes(bot, task)
        assert state in (None, task.state)
        if task.state == "held":
            say_yes(bot, task)
        assert task.result() is True


def test_other_words_get_a_warning(world, caplog):
    async def job(ctx, payload):
        await ctx.post("out", world["text"])
        return await ctx.wait_for("approval")

    world.settings["text"] = "Pay $5 a year?"
    with shop(job) as bot:
        task = bot.submit("job")
        world.deploy(bot, text="Pay $5 a month?")
        say_yes(bot, task)
        assert (task.result(), "a replay computed other content" in caplog.text) == (True, True)


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        ("at 09:00", "at 11:00", None),
        ("at 11:00 PM on 4.1.2027", "at 1:00 AM on 5.1.2027", None),
        ("at 09:00:07 on 01/04/2027", "at 09:00:09 on 01/04/2027", None),
        ("by 2027-01-06T09:00:00Z", "by 2027-01-06T11:00:00Z", None),
        ("id 1799053200", "id 1799060400", None),
        ("at 09:00", "at 12:00", ["12:00"]),
        ("on 4.1.2027", "on 7.1.2027", ["7.1.2027"]),
        ("1,250 for 3", "1,950 for 3", ["1,950"]),
        ("5 for 3", "3 for 5", []),
    ],
)
def test_which_figures_two_hours_on_the_clock_explain(old, new, changed):
    assert Clock(now_s=1799060400, elapsed_s=7200).changed_figures([old], [new]) == changed


@pytest.mark.parametrize("between", ["a step", "nothing"])
@pytest.mark.parametrize("note", ["id {}a7", "Searched in {}.5 ms", "worker-{} is on it"])
def test_a_note_that_differs_in_every_run_does_not_stop_an_approval_after_a_deploy(world, note, between):
    numbers = itertools.count(301)

    async def job(ctx, payload):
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
    [("the price", False, "failed"), ("a fee", False, "done"), ("the price", True, "done")],
)
@pytest.mark.parametrize("how", ["post", "event"])
@pytest.mark.parametrize("between", ["a reminder", "an action"])
def test_only_an_action_with_the_unseen_price_is_stopped(world, monkeypatch, between, how, charges, is_planted, state):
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
        say_yes(bot, task)
        bot.skip("2d")
        assert (task.state, "charge 59500" in world.done) == (state, is_planted)


@pytest.mark.parametrize(
    ("old", "new", "charged", "state"),
    [
        ("5 left", "4 left", 40, "done"),
        ("5 left", "4 left", 40.0, "done"),
        ("5 left", "4 left", "40.00 euros", "done"),
        ("13 left", "12 left", 120, "done"),
        ("9 views", "40 views", 4, "done"),
        ("4.4 stars", "4.5 stars", 45, "done"),
        ("5 euros", "4 euros", 4.0, "failed"),
        ("5 euros", "4 euros", 400, "failed"),
        ("5 euros", "0.0 euros", 0, "failed"),
        ("58,50 euros", "59,50 euros", 59.5, "failed"),
        ("$1,250.50", "$1,950.50", 195050, "failed"),
        ("Rp 1.250.000", "Rp 1.950.000", 195_000_000, "failed"),
        ("10%", "15%", 0.15, "failed"),
        ("0.4 kg", "0.5 kg", 500, "failed"),
        ("order-6", "order-7", "order-7", "failed"),
    ],
)
def test_an_unseen_number_counts_as_it_is_and_in_hundredths_or_thousandths(world, old, new, charged, state):
    async def job(ctx, payload):
        await ctx.post("out", world["text"])
        await ctx.post("out", "Buy the lamp?")
        await ctx.wait_for("approval")
        await ctx.effect("ship", world.act, "ship")
        await ctx.sleep("1d")
        await ctx.post("other", charged)

    world.settings["text"] = old
    with shop(job) as bot:
        task = bot.submit("job")
        say_yes(bot, task)
        world.deploy(bot, text=new)
        bot.skip("2d")
        assert (task.state, bot.posts("other")) == (state, [charged] if state == "done" else [])


def test_a_loop_of_approvals_charges_the_new_price_once_it_is_approved(world):
    async def job(ctx, items):
        for item in items:
            await ctx.post("out", f"Buy {item} for {world['price']}?")
            if await ctx.wait_for("approval"):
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
async def job(ctx, user):
    notes = user
    draft = await ctx.step("draft", world.write, notes)
    await ctx.post("out", f"Send this? {draft}")
    if await ctx.wait_for("approval"):
        await ctx.effect("mail", world.act, draft)
"""


def test_a_task_that_has_drafted_again_for_a_new_step_succeeds(world, tmp_path):
    def load(name, text):
        (tmp_path / name).write_text(text)
        return release(runpy.run_path(str(tmp_path / name), {"world": world})["job"], on_changed="adapt")

    world.write = {"ann": "Dear customer", "We grant refunds": "Here is our policy"}.get
    with Harness(load("old.py", DRAFTING)) as bot:
        task = bot.submit("job", "ann")
        bot.skip("1m")
        search = 'notes = await ctx.step("search", "We grant {}".format, "refunds")'
        bot.deploy(load("new.py", DRAFTING.replace("notes = user", search)))
        say_yes(bot, task)
        say_yes(bot, task)
        assert (task.state, world.done) == ("done", ["Here is our policy"])
