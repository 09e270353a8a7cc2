"""A rerun makes each recorded action with the same input, or the task stops."""

import asyncio
from uuid import uuid4

import pytest
from tests.agents import new_agent
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World, say_yes

from actonce import Effect, Step, TaskFailed, WaitTimeout
from actonce.features.replay.exact import Exactness
from actonce.testing import Harness


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


def harness(handler, **options):
    return Harness(release(handler, **options))


def failure_of(task):
    with pytest.raises(TaskFailed, match="StepsChanged") as raised:
        task.result(within="3d")
    return str(raised.value)


def actions(world, ctx):
    return {
        "post": lambda value, key: ctx.post("out", value, key=key),
        "effect": lambda value, key: ctx.effect(Effect("mail", key=key), world.act, value),
        "child": lambda value, key: ctx.spawn("ship", value, key=key),
    }


ACTIONS = ["post", "effect", "child"]

# Input


def voucher_job(world, action, key=None):
    async def job(ctx, payload):
        code = world.fresh()
        await actions(world, ctx)[action](code, key)
        await ctx.sleep("1h")
        await ctx.effect("activate", world.act, "activate", code)

    return job


@pytest.mark.parametrize("key", [None, "voucher"])
@pytest.mark.parametrize("action", ACTIONS)
def test_an_action_with_other_input_stops_the_task(world, action, key):
    with harness(voucher_job(world, action, key)) as bot:
        assert "was made with other input" in failure_of(bot.submit("job"))
    assert not any(one.startswith("activate") for one in world.done)


def test_a_plain_agent_closes_no_ticket_that_it_never_opened(world):
    agent = new_agent("shop")

    @agent.task("ticket")
    async def ticket(ctx, text):
        ticket_id = str(uuid4())
        await ctx.effect("open", world.act, "open", ticket_id)
        await ctx.sleep("1h")
        await ctx.effect("close", world.act, "close", ticket_id)

    with Harness(agent) as bot:
        assert "was made with other input" in failure_of(bot.submit("ticket", "No coffee"))
    assert [done.split()[0] for done in world.done] == ["open"]


def test_without_the_comparison_another_voucher_is_activated(world, bug_patch):
    bug_patch.setattr(Exactness, "compare", lambda *args: None)
    with harness(voucher_job(world, "effect")) as bot:
        task = bot.submit("job")
        bot.skip("2h")
        assert (task.state, world.done) == ("done", ["code-1", "activate code-2"])


@pytest.mark.parametrize("policy", ["fail", "adapt"])
def test_no_policy_waives_the_input_of_an_action(world, policy):
    with harness(voucher_job(world, "effect"), on_changed=policy) as bot:
        failure_of(bot.submit("job"))
    assert world.done == ["code-1"]


@pytest.mark.parametrize("action", ACTIONS)
def test_may_differ_waives_the_input_only_in_its_block(world, action):
    async def job(ctx, strict):
        with ctx.may_differ():
            await actions(world, ctx)[action](world.fresh(), None)
        if strict:
            await ctx.post("other", world.fresh())
        await ctx.sleep("1h")

    with harness(job) as bot:
        bot.submit("job", False).result(within="2h")
        assert len([*bot.posts(), *world.done]) == 1
        assert "post to 'other'" in failure_of(bot.submit("job", True))


def test_may_differ_holds_after_an_edit_of_the_handlers_file(world):
    async def old(ctx, payload):
        with ctx.may_differ():
            await ctx.effect("log", world.act, world.fresh().upper())
        await ctx.sleep("1h")

    async def new(ctx, payload):
        with ctx.may_differ():
            await ctx.effect("log", world.act, world.fresh().upper())
        await ctx.sleep("1h")
        return "new"

    with harness(old) as bot:
        task = bot.submit("job")
        bot.deploy(release(new))
        assert (task.result(within="2h"), world.done) == ("new", ["code-1".upper()])


def test_the_input_of_a_step_inside_may_differ_is_not_compared(world):
    async def job(ctx, topics):
        with ctx.may_differ():
            notes = [await ctx.step("model", str, f"Today is {world.fresh()}: {topic}") for topic in topics]
        await ctx.sleep("1h")
        return notes

    with harness(job) as bot:
        assert bot.submit("job", ["a", "b"]).result(within="2h") == ["Today is code-1: a", "Today is code-2: b"]


@pytest.mark.parametrize("shape", ["loop", "lambda", "tasks"])
def test_a_step_does_not_take_the_result_of_another_item(world, shape):
    async def draft(ctx, user):
        return await ctx.step("draft", str, user)

    async def job(ctx, payload):
        if shape == "tasks":
            drafts = await asyncio.gather(*map(draft, [ctx] * 2, world["users"], strict=False))
        elif shape == "loop":
            drafts = [await draft(ctx, user) for user in world["users"]]
        else:
            rows = [{"user": user} for user in world["users"]]
            drafts = [await ctx.step("draft", lambda: row["user"]) for row in rows]  # noqa: B023
        await ctx.sleep("1h")
        return drafts

    with harness(job) as bot:
        task = bot.submit("job")
        bot.skip("1m")
        world.settings["users"] = ["ann", "cem"]
        assert "was for another item" in failure_of(task)


@pytest.mark.parametrize("key", [None, "mail"])
@pytest.mark.parametrize("interruption", ["crash", "retry"])
def test_a_step_that_runs_again_must_give_its_effect_the_same_input(world, interruption, key):
    async def job(ctx, payload):
        async def write_and_send():
            text = world.fresh()
            await ctx.effect(Effect("mail", key=key), world.act, text)
            if interruption == "retry" and text == "code-1":
                raise ConnectionError
            return text

        return await ctx.step(Step("reply", retries=1), write_and_send)

    with harness(job) as bot:
        if interruption == "crash":
            bot.crash(at="during step reply")
        task = bot.submit("job")
        assert "was made with other input" in failure_of(task)
        task.retry()
        assert (task.state, world.done) == ("failed", ["code-1"])


def test_an_apology_may_quote_another_error(world):
    def fail(attempt):
        if attempt < 3:
            raise ConnectionError(world.fresh())

    async def job(ctx, payload):
        try:
            await ctx.step("model", fail, ctx.attempt)
        except ConnectionError as error:
            with ctx.may_differ():
                await ctx.post("out", f"Sorry: {error}")
            raise
        await ctx.post("out", "Done")

    with harness(job) as bot:
        bot.submit("job").result()
        assert bot.posts() == ["Sorry: code-1", "Done"]


def test_a_read_of_memory_before_a_wait_gets_its_first_value(world):
    async def job(ctx, payload):
        ctx.memory.counter("orders").add(1)
        if payload == "wait":
            await ctx.effect("number", world.act, ctx.memory.counter("orders").value)
            await ctx.sleep("1h")

    with harness(job) as bot:
        task = bot.submit("job", "wait")
        bot.submit("job", "count").result()
        task.result(within="2h")
    assert world.done == ["1"]


@pytest.mark.parametrize(
    ("old", "new", "state"),
    [
        ("Ready in 5 days", "It takes 5 days", "failed"),
        ("Ready in 5 days", "Ready in 3 days", "failed"),
        ("Paid $5", "Paid £5", "failed"),
        ("Ready at 10:30", "Ready at 11:30", "failed"),
        ({"pay": 5, "in": "usd"}, {"pay": 5, "in": "gbp"}, "failed"),
        ({"pay": 5, "in": "usd"}, {"in": "usd", "pay": 5}, "done"),
    ],
)
def test_a_deploy_may_change_only_the_order_of_a_finished_posts_keys(world, old, new, state):
    async def job(ctx, payload):
        await ctx.post("out", world["text"])
        await ctx.sleep("1h")

    world.settings["text"] = old
    with harness(job) as bot:
        task = bot.submit("job")
        world.deploy(bot, text=new)
        bot.skip("2h")
        assert (task.state, bot.posts()) == (state, [old])


@pytest.mark.parametrize("why", ["no deploy", "a question", "a renamed step"])
def test_a_finished_post_in_other_words_stops_the_task(world, why):
    async def job(ctx, payload):
        text = await ctx.step(world["text"], world.settings.get, "text") if why == "a renamed step" else world["text"]
        await ctx.post("out", text)
        await (ctx.wait_for("colour") if why == "a question" else ctx.sleep("1h"))

    with harness(job, on_changed="adapt") as bot:
        task = bot.submit("job")
        world.settings["text"] = "Green or blue"
        if why != "no deploy":
            world.deploy(bot)
        bot.skip("1m")
        task.signal("colour", "the first")
        assert "was made with other input" in failure_of(task)


# Actions that are left out


@pytest.mark.parametrize("then", ["returns", "posts"])
@pytest.mark.parametrize("action", ["effect", "child"])
def test_a_run_that_leaves_out_an_action_stops_before_it_does_anything(world, action, then):
    async def job(ctx, payload):
        if world.fresh() == "code-1":
            await actions(world, ctx)[action]("charge", None)
            raise ConnectionError
        if then == "posts":
            await ctx.post("other", "Nothing to do")

    with harness(job) as bot:
        assert "this one does not" in failure_of(bot.submit("job"))
        assert bot.posts("other") == []


def test_a_call_with_a_key_may_be_left_out(world):
    async def job(ctx, payload):
        for user in world["users"]:
            world.settings["users"] = ["cem", "bob"]
            await ctx.effect(Effect("mail", key=user), world.act, user)

    with harness(job) as bot:
        bot.crash(at="after effect mail")
        bot.submit("job").result()
    assert world.done == ["ann", "cem", "bob"]


def test_a_retry_does_not_confirm_what_a_failed_attempt_has_undone(world):
    async def job(ctx, payload):
        await ctx.effect("reserve", world.act, "reserve")
        try:
            await ctx.step("check", lambda: 1 / (ctx.attempt - 1))
        except ZeroDivisionError:
            await ctx.effect("release", world.act, "release")
            raise
        await ctx.post("out", "It is yours")

    with harness(job) as bot:
        assert "effect 'release'" in failure_of(bot.submit("job"))
        assert bot.posts() == []


def test_a_retry_serves_the_item_that_had_failed(world):
    def check(user, attempt):
        if (user, attempt) == ("ann", 1):
            raise ConnectionError

    async def job(ctx, users):
        errors = []
        for user in users:
            try:
                await ctx.step("check", check, user, ctx.attempt)
            except ConnectionError as error:
                errors.append(error)
            else:
                await ctx.effect("mail", world.act, user)
        if errors:
            raise ExceptionGroup("some have failed", errors)

    with harness(job) as bot:
        bot.submit("job", ["ann", "bob"]).result()
    assert world.done == ["bob", "ann"]


@pytest.mark.parametrize(("at", "state"), [("after step reply", "done"), ("during step reply", "failed")])
def test_only_a_finished_step_need_not_come_to_its_effect(world, at, state):
    async def job(ctx, payload):
        async def reply():
            if world.fresh() == "code-1":
                await ctx.effect("mail", world.act, "mail")

        await ctx.step("reply", reply)

    with harness(job) as bot:
        bot.crash(at=at)
        assert bot.submit("job").state == state


def test_an_effect_that_is_not_called_again_need_not_come_to_its_child(world):
    async def job(ctx, payload):
        async def order():
            await ctx.spawn("ship", "tea")

        await ctx.effect("order", order)

    with harness(job) as bot:
        bot.crash(at="during effect order")
        task = bot.submit("job")
        task.resolve("posted")
        assert (task.state, bot.posts()) == ("done", ["ship tea"])


def test_a_heartbeat_of_equal_effects_may_have_fewer_rounds(world):
    async def job(ctx, payload):
        async def beat():
            while True:
                await ctx.effect("typing", world.act, "typing")
                await asyncio.sleep(1)

        beating = asyncio.create_task(beat())
        await ctx.step("model", asyncio.sleep, 4.5)
        beating.cancel()
        await ctx.sleep("1h")
        await ctx.post("out", "Done")

    with harness(job) as bot:
        bot.submit("job").result(within="2h")
        assert bot.posts() == ["Done"]


# An operator's retry


def test_only_a_retry_with_the_flag_accepts_the_differences(world):
    with harness(voucher_job(world, "effect")) as bot:
        task = bot.submit("job")
        failure_of(task)
        task.retry()
        assert "--accept-differences" in failure_of(task)
        task.retry(accept_differences=True)
        assert (task.state, world.done) == ("done", ["code-1", "activate code-4"])


def test_the_flag_does_not_cover_later_actions(world):
    async def job(ctx, payload):
        for name in ("first", "second"):
            await ctx.effect(name, world.act, world.fresh())
            await ctx.sleep("1h")

    with harness(job) as bot:
        task = bot.submit("job")
        assert "'first'" in failure_of(task)
        task.retry(accept_differences=True)
        assert "'second'" in failure_of(task)


@pytest.mark.parametrize("renamed", ["effect", "enclosing step"])
def test_a_plain_retry_does_not_make_a_renamed_effect_again(world, renamed):
    async def job(ctx, payload):
        async def charge(name):
            await ctx.effect(name, world.act, "charge")

        await (charge(world["text"]) if renamed == "effect" else ctx.step(world["text"], charge, "charge"))
        await ctx.sleep("1h")

    with harness(job) as bot:
        task = bot.submit("job")
        world.deploy(bot, text="payment")
        failure_of(task)
        task.retry()
        assert (task.state, world.done) == ("failed", ["charge"])


def test_an_effect_that_an_operator_repeats_may_have_other_input(world):
    async def job(ctx, payload):
        await ctx.effect("mail", world.act, await ctx.step("draft", world.fresh))
        await ctx.sleep("1h")
        if len(world.done) < 2:
            raise ValueError

    with harness(job, retries=0) as bot:
        task = bot.submit("job", key="1")
        bot.skip("2h")
        task.retry(from_step="draft", repeat=["job/1/mail#0"])
        task.result(within="2h")
    assert world.done == ["code-1", "code-2"]


# Approvals


def asking(world, how):
    async def ask(ctx, text, signal="approval", **options):
        if how == "event":
            ctx.emit({"type": "approval", "signal": signal, "question": text})
        else:
            await ctx.post("out", "Hello")
            await ctx.post("out", text)
        return await ctx.wait_for(signal, **options)

    return ask


@pytest.mark.parametrize("how", ["post", "event"])
@pytest.mark.parametrize("new", ["Pay $5 a month?", "Pay £5 a year?", "Pay $5 a year!"])
@pytest.mark.parametrize("is_deployed", [True, False])
def test_an_approval_that_differs_at_all_is_asked_again(world, how, new, is_deployed):
    async def job(ctx, payload):
        with ctx.may_differ():
            if await asking(world, how)(ctx, world["text"]):
                await ctx.effect("subscribe", world.act, "subscribe")

    world.settings["text"] = "Pay $5 a year?"
    with harness(job) as bot:
        task = bot.submit("job")
        world.settings["text"] = new
        if is_deployed:
            world.deploy(bot)
        say_yes(bot, task)
        assert (task.state, world.done) == ("held", [])
        assert bot.posts() == (["Hello", "Pay $5 a year?", new] if how == "post" else [])
        say_yes(bot, task)
        assert (task.state, world.done) == ("done", ["subscribe"])


@pytest.mark.parametrize("how", ["post", "event"])
def test_a_question_that_differs_in_every_run_is_asked_again_once(world, how):
    async def job(ctx, payload):
        return await asking(world, how)(ctx, f"Send {world.fresh()}?")

    with harness(job) as bot:
        task = bot.submit("job")
        say_yes(bot, task)
        assert task.state == "held"
        say_yes(bot, task)
        assert "would take an answer" in failure_of(task)


def test_a_no_to_a_changed_question_stands(world):
    async def job(ctx, payload):
        if not await asking(world, "post")(ctx, f"Send {world.fresh()}?"):
            await ctx.effect("decline", world.act, "declined")

    with harness(job) as bot:
        task = bot.submit("job")
        bot.skip("1m")
        task.signal("approval", False)
        assert (task.state, world.done) == ("done", ["declined"])


def test_reworded_details_before_an_unchanged_question_stop_the_task(world):
    async def job(ctx, payload):
        await ctx.post("out", world["text"])
        await ctx.post("out", "Book it?")
        return await ctx.wait_for("approval")

    with harness(job) as bot:
        task = bot.submit("job")
        world.deploy(bot, text="It renews every month")
        say_yes(bot, task)
        assert "this run would ask something else" in failure_of(task)


@pytest.mark.parametrize("how", ["post", "event"])
@pytest.mark.parametrize("between", ["a reminder", "an action"])
def test_no_new_action_follows_a_changed_approval_that_cannot_be_asked_again(world, how, between):
    """The charge holds nothing that the question shows."""

    async def job(ctx, payload):
        try:
            await asking(world, how)(ctx, world["text"], timeout="1h")
            await ctx.effect("ship", world.act, "ship")
            await ctx.sleep("1d")
        except WaitTimeout:
            await ctx.post("out", "Please answer")
            await ctx.wait_for("approval")
        await ctx.effect("charge", world.act, "charge")

    with harness(job) as bot:
        task = bot.submit("job")
        bot.skip("2h") if between == "a reminder" else say_yes(bot, task)
        world.deploy(bot, text="Pay each month?")
        if between == "a reminder":
            say_yes(bot, task)
        assert "what nobody has approved" in failure_of(task)
    assert "charge" not in world.done


@pytest.mark.parametrize("how", ["post", "event"])
@pytest.mark.parametrize("first", ["yes", "no", "timeout"])
def test_a_loop_of_approvals_asks_again_for_a_new_price(world, how, first):
    async def job(ctx, items):
        for item in items:
            try:
                if await asking(world, how)(ctx, f"Buy {item} for {world['price']}?", timeout="1h"):
                    await ctx.effect("buy", world.act, item)
            except WaitTimeout:
                continue

    with harness(job) as bot:
        task = bot.submit("job", ["tea", "milk"])
        bot.skip("61m") if first == "timeout" else task.signal("approval", first == "yes")
        world.deploy(bot, price=595)
        say_yes(bot, task)
        assert "milk" not in world.done
        say_yes(bot, task)
        assert (task.state, world.done[-1]) == ("done", "milk")


def test_of_parallel_approvals_the_unchanged_one_goes_on(world):
    async def approve(ctx, name):
        await ctx.post("out", f"{name} for {world['price'] if name == 'flight' else 80}?")
        if await ctx.wait_for(f"approval:{name}"):
            await ctx.effect(name, world.act, name)

    async def job(ctx, payload):
        await asyncio.gather(approve(ctx, "flight"), approve(ctx, "hotel"))

    with harness(job) as bot:
        task = bot.submit("job")
        world.deploy(bot, price=595)
        for name in ("hotel", "flight", "flight"):
            say_yes(bot, task, f"approval:{name}")
        assert (task.state, world.done, len(bot.posts())) == ("done", ["hotel", "flight"], 3)


@pytest.mark.parametrize("is_async", [True, False])
def test_a_hook_gets_no_error_when_the_task_asks_again(world, is_async):
    errors = []

    async def in_loop(ctx, payload):
        await ctx.post("out", f"Pay {world['price']}?")
        await ctx.wait_for("approval")

    def in_thread(ctx, payload):
        ctx.post("out", f"Pay {world['price']}?")
        ctx.wait_for("approval")

    agent = release(in_loop if is_async else in_thread)

    @agent.around
    def report(call):
        try:
            yield
        except Exception as error:
            errors.append(error)
            raise

    with Harness(agent) as bot:
        task = bot.submit("job")
        world.deploy(bot, price=595)
        say_yes(bot, task)
        say_yes(bot, task)
        assert (task.state, bot.posts(), errors) == ("done", ["Pay 585?", "Pay 595?"], [])
