"""After a deploy, a yes counts only for what the person saw: a changed approval is asked again."""

import asyncio
import itertools

import pytest
from tests.simulation.replay.deploying import release

from actonce import TaskFailed, WaitTimeout
from actonce.core.app import VERSION_VARIABLE
from actonce.facade.queries import Queries
from actonce.features.replay.matching import Matcher
from actonce.features.waits import signals
from actonce.features.waits.answers import Answers
from actonce.testing import Harness


class Shop:
    """An app whose price lies outside the handler's file."""

    def __init__(self, monkeypatch):
        self._monkeypatch = monkeypatch
        self.charged = []
        self.looked_up = []
        self.set_price(585)

    def set_price(self, price):
        self.price = price
        self._monkeypatch.setenv(VERSION_VARIABLE, str(price))

    def deploy(self, bot, price):
        self.set_price(price)
        bot.crash()

    async def book(self, ctx, payload):
        await ctx.step("look up", self.looked_up.append, "trip")
        await ctx.post("out", f"Book for {self.price}?")
        try:
            answer = await ctx.wait_for("approval", timeout="2h")
        except WaitTimeout:
            answer = False
        if answer:
            await ctx.effect("charge", self.charged.append, self.price)
        else:
            await ctx.post("other", "declined")
        await ctx.sleep("1h")
        return answer


@pytest.fixture
def shop(monkeypatch):
    return Shop(monkeypatch)


def waiting(bot):
    task = bot.submit("job", key="1")
    bot.skip("1m")
    return task


@pytest.mark.parametrize("policy", ["fail", "adapt"])
def test_another_price_is_asked_for_again_and_no_step_runs_again(shop, policy):
    with Harness(release(shop.book, on_changed=policy)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        task.signal("approval", True)
        assert (bot.posts(), shop.charged) == (["Book for 585?", "Book for 595?"], [])
        task.signal("approval", True)
        assert (task.result(within="2h"), shop.charged, shop.looked_up) == (True, [595], ["trip"])
        assert len(bot.posts()) == 2


def test_without_the_version_of_the_app_a_second_new_price_stops_the_task(shop, bug_patch):
    bug_patch.setattr(Matcher, "is_deployed", lambda *args: False)
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        for price in (595, 605):
            shop.deploy(bot, price)
            task.signal("approval", True)
        assert (task.state, shop.charged) == ("failed", [])


def test_a_deploy_that_leaves_the_question_alone_asks_nobody_again(shop, monkeypatch):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        monkeypatch.setenv(VERSION_VARIABLE, "next")
        task.signal("approval", True)
        assert (bot.posts(), shop.charged) == (["Book for 585?"], [585])


@pytest.mark.parametrize("ending", ["no", "timeout"])
def test_a_no_and_a_timeout_stand(shop, ending):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        if ending == "no":
            task.signal("approval", False)
        assert (task.result(within="4h"), bot.posts()) == (False, ["Book for 585?", "declined"])


def test_the_new_question_gets_the_whole_timeout(shop):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        bot.skip("115m")
        shop.deploy(bot, 595)
        task.signal("approval", True)
        bot.skip("115m")
        task.signal("approval", True)
        assert shop.charged == [595]


def test_a_fixed_key_answers_again_and_explain_says_why(shop):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        for price in (595, 605):
            shop.deploy(bot, price)
            task.signal("approval", True, key="order-1")
        story = str(Queries(bot._replica.engine).explain(task.id))
        assert "a deploy has changed the question: answer the new question for 'approval'" in story
        assert task.signal("approval", True, key="order-1")
        assert not task.signal("approval", True, key="order-1")
        assert (len(bot.posts()), shop.charged) == (3, [605])
        story = str(Queries(bot._replica.engine).explain(task.id)).replace("\\", "")
        assert story.count("(key 'order-1')") == 3


def send_twice(bot, task):
    """Both are stored before the handler wakes, as when two replicas each accept one."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Answers, "refusal", lambda *_: None)
        for key in ("click", "second click"):
            bot._replica.command(
                lambda commands, reply, key=key: commands.signal(
                    reply, task=task.id, name="approval", value=b"\xc3", key=key
                )
            )
    bot.skip("1m")


@pytest.mark.parametrize(("is_planted", "charged"), [(False, []), (True, [595])])
def test_all_that_was_stored_before_the_new_question_is_void(shop, monkeypatch, is_planted, charged):
    if is_planted:
        monkeypatch.setattr(signals, "void_among", lambda view, named: {one.id for one in named[:1]})
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        send_twice(bot, task)
        assert shop.charged == charged


def test_a_void_answer_does_not_approve_the_next_question(shop):
    async def job(ctx, payload):
        await shop.book(ctx, payload)
        await ctx.post("out", "And the hotel?")
        return await ctx.wait_for("approval")

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        send_twice(bot, task)
        task.signal("approval", True)
        bot.skip("2h")
        assert (task.state, bot.posts()[-1], shop.charged) == ("held", "And the hotel?", [595])


@pytest.mark.parametrize(
    "at",
    ["after wait_for approval", "before post out", "during post out", "after post out", "during wait_for approval"],
)
def test_a_crash_while_it_asks_again_sends_the_question_once(shop, at):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        bot.crash(at=at)
        task.signal("approval", True)
        bot.skip("1m")
        assert (bot.posts(), shop.charged) == (["Book for 585?", "Book for 595?"], [])
        task.signal("approval", True)
        assert (task.result(within="2h"), shop.charged) == (True, [595])


def test_versions_that_take_turns_compare_with_the_question_that_was_sent_last(shop):
    with Harness(release(shop.book)) as bot:
        task = waiting(bot)
        for price in (595, 585, 585):
            shop.deploy(bot, price)
            task.signal("approval", True)
        assert (bot.posts(), shop.charged) == (["Book for 585?", "Book for 595?", "Book for 585?"], [585])


def test_a_number_that_differs_in_every_run_is_asked_for_once_after_a_deploy_and_then_stops(shop):
    runs = itertools.count(1)

    async def job(ctx, payload):
        await ctx.post("out", f"Run {next(runs)}: go on?")
        return await ctx.wait_for("approval")

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        for _ in range(2):
            task.signal("approval", True)
            bot.skip("1m")
        assert (task.state, len(bot.posts())) == ("failed", 2)


@pytest.mark.parametrize("between", ["a post", "a step"])
def test_it_stops_where_no_single_post_is_the_question(shop, between):
    async def job(ctx, payload):
        await ctx.post("out", f"That is {shop.price}.")
        await (ctx.post("out", "Book it?") if between == "a post" else ctx.step("save", int))
        if await ctx.wait_for("approval"):
            await ctx.effect("charge", shop.charged.append, shop.price * 100)

    with Harness(release(job)) as bot:
        task = waiting(bot)
        posts = bot.posts()
        shop.deploy(bot, 595)
        task.signal("approval", True)
        with pytest.raises(TaskFailed, match="would ask something else"):
            task.result()
        assert (bot.posts(), shop.charged) == (posts, [])


def test_it_stops_if_a_further_question_has_followed_the_answer(shop):
    async def job(ctx, payload):
        await ctx.post("out", f"Book for {shop.price}?")
        await ctx.wait_for("approval")
        await ctx.post("out", "Does your manager agree?")
        await ctx.wait_for("approval:manager")
        await ctx.effect("charge", shop.charged.append, shop.price * 100)

    with Harness(release(job)) as bot:
        task = waiting(bot)
        task.signal("approval", True)
        bot.skip("1m")
        shop.deploy(bot, 595)
        task.signal("approval:manager", True)
        assert (task.state, len(bot.posts()), shop.charged) == ("failed", 2, [])


def test_a_task_that_has_done_what_was_approved_goes_on(shop):
    async def job(ctx, payload):
        with ctx.may_differ():  # the replay gives the finished charge the new price
            return await shop.book(ctx, payload)

    with Harness(release(job)) as bot:
        task = waiting(bot)
        task.signal("approval", True)
        shop.deploy(bot, 595)
        assert (task.result(within="2h"), len(bot.posts()), shop.charged) == (True, 1, [585])


def test_the_policy_hold_waits_for_a_rollback(shop):
    with Harness(release(shop.book, on_changed="hold")) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        task.signal("approval", True)
        assert (task.state, shop.charged) == ("held", [])
        shop.deploy(bot, 585)
        assert (task.result(within="2h"), len(bot.posts()), shop.charged) == (True, 1, [585])


@pytest.mark.parametrize("later", ["Ring bob?", "Call ada?"])
def test_other_words_are_asked_for_again_whether_or_not_the_action_holds_them(shop, later):
    texts = ["Ring ada?"]

    async def job(ctx, payload):
        await ctx.post("out", texts[-1])
        if await ctx.wait_for("approval"):
            await ctx.effect("ring", shop.charged.append, texts[-1][5:8])

    with Harness(release(job)) as bot:
        task = waiting(bot)
        texts.append(later)
        shop.deploy(bot, 595)
        for _ in range(2):
            assert shop.charged == []
            task.signal("approval", True)
        assert (bot.posts(), shop.charged) == (texts, [later[5:8]])


def test_a_callback_is_not_asked_for_again(shop):
    async def job(ctx, payload):
        with ctx.may_differ():
            await ctx.post("out", f"Render with {shop.price} samples")
        return await ctx.wait_for("rendered")

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        task.signal("rendered", "picture")
        assert (task.result(), len(bot.posts())) == ("picture", 1)


def test_an_approval_event_is_a_question_too(shop):
    async def job(ctx, payload):
        ctx.emit({"type": "approval", "signal": "pay", "question": f"Pay {shop.price}?"})
        if await ctx.wait_for("pay"):
            await ctx.effect("charge", shop.charged.append, shop.price)

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        task.signal("pay", True)
        assert (task.state, shop.charged) == ("held", [])
        task.signal("pay", True)
        assert shop.charged == [595]


def test_of_parallel_approvals_only_the_changed_one_is_asked_again(shop):
    async def approve(ctx, name):
        price = shop.price if name == "flight" else 80
        await ctx.post("out", f"{name} for {price}?")
        if await ctx.wait_for(f"approval:{name}"):
            await ctx.effect(name, shop.charged.append, price)

    async def job(ctx, payload):
        await asyncio.gather(approve(ctx, "flight"), approve(ctx, "hotel"))

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        for name in ("flight", "hotel", "flight"):
            task.signal(f"approval:{name}", True)
            bot.skip("1m")
        assert (task.state, shop.charged) == ("done", [80, 595])
        assert bot.posts() == ["flight for 585?", "hotel for 80?", "flight for 595?"]


def test_a_handler_in_a_thread_asks_again(shop):
    def job(ctx, payload):
        ctx.post("out", f"Book for {shop.price}?")
        if ctx.wait_for("approval"):
            ctx.effect("charge", shop.charged.append, shop.price)

    with Harness(release(job)) as bot:
        task = waiting(bot)
        shop.deploy(bot, 595)
        for _ in range(2):
            task.signal("approval", True)
        assert (task.state, len(bot.posts()), shop.charged) == ("done", 2, [595])


async def asks_40(ctx, payload):
    await ctx.post("out", "Refund 40?")
    return await ctx.wait_for("approval")


async def asks_45_in_other_words(ctx, payload):
    await ctx.post("out", "Shall I send 45 back?")
    return await ctx.wait_for("approval")


def test_a_reworded_question_is_asked_again_after_a_deploy_and_after_its_rollback():
    with Harness(release(asks_40)) as bot:
        task = waiting(bot)
        for handler in (asks_45_in_other_words, asks_40, asks_40):
            bot.deploy(release(handler))
            task.signal("approval", True)
        assert (task.result(), bot.posts()) == (True, ["Refund 40?", "Shall I send 45 back?", "Refund 40?"])
