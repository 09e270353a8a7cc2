"""Posts, children and steps across a deploy; `ctx.patched`, and `on_changed="hold"`."""

import asyncio
import inspect
import itertools
import logging
import time
from unittest import mock

import pytest
from tests.simulation.replay.deploying import deployed, release

from actonce import ConfigError, Context, StepsChanged, TaskFailed
from actonce.facade.queries import Queries
from actonce.features.steps.service import Steps
from actonce.testing import Harness


def explain(bot, task):
    return Queries(bot._replica.engine).explain(task.id)


async def pays(ctx, payload):
    await ctx.post("out", "pay 40")
    await ctx.wait_for("approval")
    await ctx.post("out", "done")


async def announces_and_pays(ctx, payload):
    await ctx.post("out", "about to pay")
    await ctx.post("out", "pay 40")
    await ctx.wait_for("approval")
    await ctx.post("out", "done")


@pytest.mark.promise("You deploy while a task is open")
def test_a_post_before_a_recorded_one_stops_the_task_and_a_retry_sends_only_that():
    bot, task = deployed(pays, announces_and_pays)
    with bot:
        with pytest.raises(TaskFailed, match="StepsChanged: a new post to 'out' comes before 'job/1/#1'"):
            task.result()
        task.retry()
        assert (task.state, bot.posts()) == ("failed", ["pay 40"])
        task.retry(unrelated="job/1/#1")
        task.signal("approval", True)
        assert [(post.body, post.key) for post in bot.sent] == [
            ("pay 40", "shop/job/1/#1"),
            ("about to pay", "shop/job/1/#2"),
            ("done", "shop/job/1/#3"),
        ]


def test_a_post_that_may_be_the_last_one_in_other_words_stops_the_task():
    bot, task = deployed(announces_and_pays, pays, "after post out")
    with bot:
        with pytest.raises(TaskFailed, match="job/1/#1"):
            task.result()
        task.retry(repeat=["job/1/#1"])
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("done", ["about to pay", "pay 40", "done"])


@pytest.mark.parametrize("at", ["after post out#2", "during wait_for approval"])
def test_a_removed_post_takes_no_other_ones_place(at):
    bot, task = deployed(announces_and_pays, pays, at)
    with bot:
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("failed", ["about to pay", "pay 40"])
        task.retry(unrelated="out")
        assert (task.state, bot.posts()) == ("done", ["about to pay", "pay 40", "done"])


def test_a_reworded_post_that_may_differ_is_not_sent_again_and_is_reported():
    async def old(ctx, payload):
        await ctx.post("out", "pay 40")
        await ctx.sleep("1h")
        await ctx.post("out", "done")

    async def reworded(ctx, payload):
        with ctx.may_differ():
            await ctx.post("out", "please pay 40")
        await ctx.sleep("1h")
        await ctx.post("out", "done")

    bot, task = deployed(old, reworded, "during sleep")
    with bot:
        bot.skip("2h")
        assert (task.state, bot.posts()) == ("done", ["pay 40", "done"])
        said = "job/1/#1 was made by other code"
        assert any(said in line for line in explain(bot, task)["story"])
        assert any(said in line for line in Queries(bot._replica.engine).status()["notes"])


async def pays_with_key(ctx, payload):
    await ctx.post("out", "pay 40", key="payment")
    await ctx.wait_for("approval")
    await ctx.post("out", "done")


async def pays_elsewhere(ctx, payload):
    await ctx.post("other", "pay 40")
    await ctx.wait_for("approval")
    await ctx.post("out", "done")


async def pays_by_a_helper(ctx, payload):
    async def say(text):
        await ctx.post("out", text)

    await say("pay 40")
    await ctx.wait_for("approval")
    await say("done")


def pays_in_a_thread(ctx, payload):
    ctx.post("out", "pay 40")
    ctx.wait_for("approval")
    ctx.post("out", "done")


@pytest.mark.parametrize("new", [pays_with_key, pays_by_a_helper, pays_in_a_thread])
def test_a_refactored_post_is_found(new):
    bot, task = deployed(pays, new)
    with bot:
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("done", ["pay 40", "done"])


def test_a_question_that_a_deploy_moves_to_another_sink_is_asked_again_there():
    bot, task = deployed(pays, pays_elsewhere)
    with bot:
        task.signal("approval", True)
        assert (task.state, bot.posts("other")) == ("held", ["pay 40"])
        task.signal("approval", True)
        assert (task.state, bot.posts("out")) == ("done", ["pay 40", "done"])


def test_a_model_call_outside_a_step_is_posted_once_whatever_it_says_the_next_time():
    answers = itertools.count()

    async def chat(ctx, payload):
        answer = next(answers)
        with ctx.may_differ():
            if answer % 2:
                await ctx.post("out", f"odd {answer}")
            else:
                await ctx.post("out", f"even {answer}")

    with Harness(release(chat)) as bot:
        bot.crash(at="after post out")
        bot.crash(at="before return job")
        assert (bot.submit("job").state, bot.posts(), next(answers)) == ("done", ["even 0"], 3)


def test_a_conditional_post_that_a_rerun_leaves_out_does_not_swallow_the_next():
    is_new_here = iter([True, False])

    async def chat(ctx, payload):
        if next(is_new_here):
            with ctx.may_differ():
                await ctx.post("out", "welcome")
        await ctx.post("out", "answer")

    with Harness(release(chat)) as bot:
        bot.crash(at="after post out")
        bot.submit("job")
        assert bot.posts() == ["welcome", "answer"]


async def greets_in_a_for_loop(ctx, names):
    for name in names:
        await ctx.post("out", name)


async def greets_in_a_while_loop(ctx, names):
    while names:
        await ctx.post("out", names.pop(0))


@pytest.mark.parametrize("greet", [greets_in_a_for_loop, greets_in_a_while_loop])
def test_a_list_that_has_gained_an_item_stops_the_task(greet):
    lists = itertools.chain([["ann", "bob"]], itertools.repeat(["zoe", "ann", "bob"]))

    async def job(ctx, payload):
        await greet(ctx, list(next(lists)))

    with Harness(release(job)) as bot:
        bot.crash(at="after post out#2")
        task = bot.submit("job")
        assert (task.state, bot.posts()) == ("failed", ["ann", "bob"])


def test_a_fallback_that_was_posted_is_what_a_rerun_returns():
    calls = itertools.count()

    async def model():
        if next(calls) == 0:
            raise ConnectionError
        return "answer"

    async def chat(ctx, payload):
        try:
            text = await ctx.step("model", model)
        except ConnectionError:
            text = "no answer"
        await ctx.post("out", text)
        return text

    with Harness(release(chat)) as bot:
        bot.crash(at="before return job")
        assert [bot.submit("job").result()] == bot.posts() == ["no answer"]


def test_an_error_that_only_a_post_has_followed_does_not_outlast_its_attempt():
    calls = itertools.count()

    async def chat(ctx, payload):
        try:
            return await ctx.step("model", lambda: 1 / next(calls))
        except ZeroDivisionError:
            await ctx.post("out", "sorry", key="sorry")
        raise RuntimeError("try again")

    with Harness(release(chat, retries=1)) as bot:
        assert bot.submit("job").result(within="1m") == 1


def test_a_divergence_cannot_be_caught():
    async def catches(ctx, payload):
        try:
            await announces_and_pays(ctx, payload)
        except StepsChanged:
            with pytest.raises(StepsChanged):
                await ctx.post("other", "something went wrong")
        return "fine"

    async def old(ctx, payload):
        await ctx.step("price", lambda: 40)
        await ctx.wait_for("approval")

    bot, task = deployed(old, catches)
    with bot:
        assert (task.state, bot.posts("other")) == ("failed", [])


async def ships(ctx, payload):
    await ctx.spawn("ship", 7)
    await ctx.wait_for("approval")


async def audits_and_ships(ctx, payload):
    await ctx.spawn("audit", 7)
    await ctx.spawn("ship", 7)
    await ctx.wait_for("approval")


def test_a_new_child_of_another_kind_doubles_no_child():
    bot, task = deployed(ships, audits_and_ships)
    with bot:
        assert (task.state, bot.posts()) == ("failed", ["ship 7"])
        task.retry(unrelated="ship")
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("done", ["ship 7", "audit 7"])


def test_a_call_of_a_shared_helper_keeps_its_own_result():
    async def ask(ctx, prompt):
        return await ctx.step("model", str.upper, prompt)

    async def old(ctx, payload):
        return [await ask(ctx, "plan"), await ask(ctx, "answer")]

    async def without_plan(ctx, payload):
        return [await ask(ctx, "answer")]

    bot, task = deployed(old, without_plan, at="after step model")
    with bot:
        assert task.state == "failed"
        task.retry()
        assert task.result() == ["ANSWER"]
    bot, task = deployed(without_plan, old, at="after step model")
    with bot, pytest.raises(TaskFailed, match="a new step 'model' comes before"):
        task.result()


@pytest.mark.parametrize("is_sync", [False, True])
def test_a_patch_applies_to_the_tasks_that_have_not_passed_it(is_sync):
    async def old(ctx, payload):
        await ctx.wait_for("start")
        await pays(ctx, payload)

    async def new(ctx, payload):
        await ctx.wait_for("start")
        if ctx.patched("announce"):
            await ctx.post("out", "about to pay")
        await pays(ctx, payload)
        return ctx.patched("announce")

    def new_in_a_thread(ctx, payload):
        ctx.wait_for("start")
        if ctx.patched("announce"):
            ctx.post("out", "about to pay")
        pays_in_a_thread(ctx, payload)
        return ctx.patched("announce")

    with Harness(release(old)) as bot:
        early, late = bot.submit("job", key="early"), bot.submit("job", key="late")
        early.signal("start")
        bot.deploy(release(new_in_a_thread if is_sync else new))
        late.signal("start")
        bot.crash()
        for task in (early, late):
            task.signal("approval", True)
        assert (early.result(), late.result()) == (False, True)
        assert bot.posts() == ["pay 40", "about to pay", "pay 40", "done", "done"]


def test_a_patch_inside_a_step_is_refused():
    async def job(ctx, payload):
        with pytest.raises(ConfigError, match="inside a step"):
            await ctx.step("check", ctx.patched, "name")

    with Harness(release(job)) as bot:
        bot.submit("job").result()


def test_a_held_task_is_listed_and_a_rollback_heals_it():
    bot, task = deployed(pays, announces_and_pays, on_changed="hold")
    with bot:
        task.signal("approval", True)
        bot.skip("2d")
        assert "because a new post to 'out' comes before" in explain(bot, task)["held"]
        assert any("1 task is held" in line for line in Queries(bot._replica.engine).warnings())
        bot.crash()
        assert task.state == "held"
        bot.deploy(release(pays, on_changed="hold"))
        assert (task.state, bot.posts()) == ("done", ["pay 40", "done"])
        assert Queries(bot._replica.engine).warnings() == []


def test_an_operator_releases_or_cancels_a_held_task():
    bot, task = deployed(pays, announces_and_pays, on_changed="hold")
    with bot:
        task.retry()
        assert task.state == "held"
        task.retry(unrelated="job/1/#1")
        task.signal("approval", True)
        assert (task.state, bot.posts()) == ("done", ["pay 40", "about to pay", "done"])
    bot, task = deployed(pays, announces_and_pays, on_changed="hold")
    with bot:
        task.cancel()
        assert task.state == "cancelled"


def test_after_a_rollback_a_retry_uses_the_stored_history():
    calls = []

    async def old(ctx, payload):
        await ctx.step("price", calls.append, "price")
        await ctx.sleep("1h")

    async def new(ctx, payload):
        await ctx.step("tax", calls.append, "tax")

    bot, task = deployed(old, new, at="during sleep")
    with bot:
        assert task.state == "failed"
        bot.deploy(release(old))
        task.retry()
        task.result(within="2h")
        assert calls == ["price"]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_post_that_was_cancelled_before_it_began_is_reported(caplog):
    said = "a post to 'out' was not awaited"

    async def job(ctx, payload):
        asyncio.ensure_future(ctx.post("out", "hello")).cancel()

    with Harness(release(job)) as bot, caplog.at_level(logging.WARNING):
        task = bot.submit("job")
        assert said in caplog.text
        assert any(said in line for line in explain(bot, task)["story"])


def test_post_and_spawn_still_look_like_coroutine_functions():
    async def job(ctx, payload):
        await ctx.step("in a step", ctx.post, "out", "hello")
        return [inspect.iscoroutinefunction(ctx.post), list(inspect.signature(ctx.post).parameters)]

    with Harness(release(job)) as bot:
        assert (bot.submit("job").result(), bot.posts()) == ([True, ["sink", "body", "key"]], ["hello"])
    assert isinstance(mock.create_autospec(Context, instance=True).spawn, mock.AsyncMock)


async def pays_on_time(ctx, payload):
    await ctx.post("out", f"pay 40 at {time.perf_counter()}")
    await ctx.spawn("ship", time.perf_counter())
    await ctx.post("out", "agreed?")
    await ctx.wait_for("approval")
    await ctx.post("out", "done")


@pytest.mark.parametrize(
    ("old", "new", "state", "words"),
    [
        (pays, announces_and_pays, "failed", ["pay"]),
        (announces_and_pays, pays, "done", ["about", "done", "pay"]),
        (ships, audits_and_ships, "failed", ["ship"]),
        (pays_on_time, pays_on_time, "done", ["agreed?", "done", "pay", "ship"]),
    ],
)
def test_records_of_earlier_releases_are_found_by_their_keys(old, new, state, words, monkeypatch):
    with Harness(release(old)) as bot:
        with monkeypatch.context() as patch:
            patch.setattr(Steps, "write_note", lambda *args: None)
            task = bot.submit("job")
            bot.skip("1m")
        bot.deploy(release(new))
        task.signal("approval", True)
        assert (task.state, sorted(post.split()[0] for post in bot.posts())) == (state, words)


def test_a_question_of_an_earlier_release_that_holds_the_time_needs_an_operator(monkeypatch):
    async def job(ctx, payload):
        await ctx.post("out", f"pay 40 at {time.perf_counter()}")
        await ctx.step("save", int)
        return await ctx.wait_for("approval")

    with Harness(release(job)) as bot:
        with monkeypatch.context() as patch:
            patch.setattr(Steps, "write_note", lambda *args: None)
            task = bot.submit("job")
            bot.skip("1m")
        task.signal("approval", True)
        with pytest.raises(TaskFailed, match="would take an answer"):
            task.result()
        task.retry(accept_differences=True)
        assert (task.result(), len(bot.posts())) == (True, 1)


def model(prompt):
    return f"about {prompt}"


async def drafts(ctx, payload):
    return [await ctx.step("model", model, "draft")]


async def plans_and_drafts(ctx, payload):
    return [await ctx.step("model", model, "plan"), await ctx.step("model", model, "draft")]


async def drafts_and_plans(ctx, payload):
    return [await ctx.step("model", model, "draft"), await ctx.step("model", model, "plan")]


async def drafts_from_a_variable(ctx, payload):
    prompt = "draft"
    return [await ctx.step("model", model, prompt)]


async def plans_and_drafts_from_a_variable(ctx, payload):
    prompt = "plan"
    plan = await ctx.step("model", model, prompt)
    prompt = "draft"
    return [plan, await ctx.step("model", model, prompt)]


def plans_and_drafts_in_a_thread(ctx, payload):
    return [ctx.step("model", model, "plan"), ctx.step("model", model, "draft")]


@pytest.mark.parametrize(
    ("old", "new", "topics"),
    [
        (drafts, plans_and_drafts, ["plan", "draft"]),
        (drafts, plans_and_drafts_in_a_thread, ["plan", "draft"]),
        (plans_and_drafts, drafts, ["draft"]),
        (plans_and_drafts, drafts_and_plans, ["draft", "plan"]),
        (drafts_from_a_variable, plans_and_drafts_from_a_variable, ["plan", "draft"]),
        (plans_and_drafts_from_a_variable, drafts_from_a_variable, ["draft"]),
    ],
)
def test_a_step_never_takes_the_result_of_another_with_its_name(old, new, topics):
    bot, task = deployed(old, new, "after step model")
    with bot:
        with pytest.raises(TaskFailed, match=r"StepsChanged: .*step 'model'"):
            task.result()
        task.retry()
        assert task.result() == [f"about {topic}" for topic in topics]


def test_a_step_with_the_same_name_may_be_added_after_the_recorded_one_or_behind_a_patch():
    async def patched(ctx, payload):
        prompt = "plan"
        plans = [await ctx.step("model", model, prompt)] if ctx.patched("plan") else []
        prompt = "draft"
        return [*plans, await ctx.step("model", model, prompt)]

    bot, task = deployed(drafts, drafts_and_plans, "after step model")
    with bot:
        assert task.result() == ["about draft", "about plan"]
    bot, task = deployed(drafts_from_a_variable, patched, "after step model")
    with bot:
        assert task.result() == ["about draft"]


def test_an_equal_call_may_be_added_after_a_wait():
    async def once(ctx, payload):
        draft = await ctx.step("model", model, payload)
        await ctx.wait_for("approval")
        return draft

    async def twice(ctx, payload):
        payload = await ctx.step("model", model, payload)
        await ctx.wait_for("approval")
        return await ctx.step("model", model, payload)

    bot, task = deployed(once, twice)
    with bot:
        task.signal("approval", True)
        assert task.result() == "about about None"


def test_a_retry_does_not_swap_the_approved_draft_for_the_result_of_a_removed_step():
    async def old(ctx, payload):
        await ctx.step("model", model, "plan")
        draft = await ctx.step("model", model, "draft")
        await ctx.post("out", draft)
        await ctx.wait_for("approval")
        await ctx.post("other", draft)

    async def new(ctx, payload):
        draft = await ctx.step("model", model, "draft")
        await ctx.post("out", draft)
        await ctx.wait_for("approval")
        await ctx.post("other", draft)

    bot, task = deployed(old, new)
    with bot:
        assert task.state == "failed"
        task.retry()
        task.signal("approval", True)
        assert bot.posts("other") == ["about draft"]
