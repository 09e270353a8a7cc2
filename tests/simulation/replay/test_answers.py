"""An answer counts only for what was asked; `dead retry --from`; timers around waits; memory writes from threads."""

import asyncio
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
from tests.simulation.replay.deploying import deployed, release

from actonce import NonRetryable, TaskFailed, WrongState
from actonce.testing import Harness


def mailer(drafts, mailed, *, step="model", moderates=False, is_broken=False):
    async def mail(ctx, payload):
        if moderates:
            await ctx.step("moderate", lambda: True)
        draft = await ctx.step(step, lambda: f"draft {next(drafts)}")
        await ctx.post("out", draft)
        await ctx.post("out", "send it?")
        if await ctx.wait_for("approval"):
            await ctx.effect("send", mailed.append, draft)
        if is_broken:
            raise NonRetryable("a bug")

    return mail


@pytest.mark.parametrize("policy", ["fail", "adapt"])
def test_the_approved_draft_is_the_one_that_is_sent(policy):
    drafts, mailed = itertools.count(1), []
    bot, task = deployed(mailer(drafts, mailed), mailer(drafts, mailed, moderates=True), on_changed=policy)
    with bot:
        if policy == "fail":
            task.retry()
        task.signal("approval", True)
        assert (task.state, bot.posts(), mailed) == ("done", ["draft 1", "send it?"], ["draft 1"])


@pytest.mark.parametrize("at", ["after post out#2", "during wait_for approval"])
def test_a_draft_that_a_renamed_step_writes_anew_is_not_approved_by_the_old_answer(at):
    drafts, mailed = itertools.count(1), []
    bot, task = deployed(mailer(drafts, mailed), mailer(drafts, mailed, step="write"), at, on_changed="adapt")
    with bot:
        with pytest.raises(TaskFailed, match="would take an answer to 'job/1/#1' as it was sent"):
            task.result()
        assert mailed == []


def test_a_retry_from_before_a_question_needs_its_answer_voided_and_asks_again():
    drafts, mailed = itertools.count(1), []
    with Harness(release(mailer(drafts, mailed, is_broken=True))) as bot:
        task = bot.submit("job", key="1")
        task.signal("approval", True, key="first")
        bot.deploy(release(mailer(drafts, mailed)))
        with pytest.raises(WrongState, match="give --void-answers"):
            task.retry(from_step="model")
        task.retry(from_step="model", void_answers=True, repeat=["job/1/send#0"])
        bot.crash()
        assert (task.state, bot.posts()) == ("held", ["draft 1", "send it?", "draft 2", "send it?"])
        task.signal("approval", True, key="second")
        assert (task.state, mailed) == ("done", ["draft 1", "draft 2"])


def test_a_question_is_asked_again_although_a_later_process_has_posted_to_its_sink():
    drafts = itertools.count(1)

    async def mail(ctx, payload):
        draft = await ctx.step("model", lambda: f"draft {next(drafts)}")
        await ctx.post("out", f"send {draft}?")
        await ctx.wait_for("approval")
        await ctx.post("out", "thanks")
        if draft == "draft 1":
            raise NonRetryable("a bad draft")

    with Harness(release(mail)) as bot:
        task = bot.submit("job", key="1")
        bot.crash()
        task.signal("approval", True, key="first")
        task.retry(from_step="model", void_answers=True)
        task.signal("approval", True, key="second")
        assert (task.state, bot.posts()) == ("done", ["send draft 1?", "thanks", "send draft 2?"])


def test_an_answer_that_was_not_consumed_yet_is_void_too():
    drafts, mailed = itertools.count(1), []
    with Harness(release(mailer(drafts, mailed))) as bot:
        task = bot.submit("job", key="1")
        bot.skip("1m")
        bot.deploy(release(mailer(drafts, mailed, moderates=True)))
        task.signal("approval", True)
        assert task.state == "failed"
        task.retry(from_step="model", void_answers=True)
        assert (task.state, mailed, bot.posts()[2:]) == ("held", [], ["draft 2", "send it?"])


def billing(calls, *, rate):
    async def bill(ctx, payload):
        await ctx.step("load", calls.append, "load")
        await ctx.post("out", "hello")
        euros = await ctx.step("price", lambda: 40 * rate)
        await ctx.post("out", f"pay {euros}")
        await ctx.post("out", f"total {euros}", key="total")
        await ctx.spawn("ship", euros)
        await ctx.effect("mail", calls.append, f"mail {euros}")
        if euros < 0:
            raise NonRetryable("a negative price")
        return euros

    return release(bill)


@pytest.mark.parametrize(
    ("repeat", "again"),
    [
        ([], []),
        (["job/1/#2"], ["pay 40"]),
        (["job/1/total", "ship/job/1>#1"], ["total 40", "ship 40"]),
    ],
)
def test_a_retry_from_a_step_repeats_only_what_is_named(repeat, again):
    calls = []
    with Harness(billing(calls, rate=-1)) as bot:
        task = bot.submit("job", key="1")
        before = bot.posts()
        bot.deploy(billing(calls, rate=1))
        task.retry(from_step="price", repeat=repeat, accept_differences=True)
        assert (task.result(), bot.posts(), calls) == (40, before + again, ["load", "mail -40"])


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"from_step": "prize"}, "has no finished step 'prize'; it has: 'load', 'price', 'mail'"),
        ({"from_step": "price", "repeat": ["job/1/#1"]}, "has made no 'job/1/#1' from step 'price' on"),
    ],
)
def test_a_wrong_retry_changes_nothing(options, said):
    with Harness(billing([], rate=-1)) as bot:
        task = bot.submit("job", key="1")
        with pytest.raises(WrongState, match=said):
            task.retry(**options)
        assert task.state == "failed"


def booking(*questions, policy="fail"):
    async def book(ctx, text):
        if text != "book":
            return f"what is {text}?"
        answers = {}
        for question in questions:
            await ctx.post("out", question)
            answers[question] = await ctx.next_message()
        return answers

    return release(book, conversation=lambda text: "ada", on_changed=policy)


@pytest.mark.parametrize("policy", ["fail", "adapt"])
@pytest.mark.parametrize("questions", [("to",), ("when", "from", "to"), ("to", "from")], ids="-".join)
def test_a_message_never_lands_under_another_question(questions, policy):
    with Harness(booking("from", "to", policy=policy)) as bot:
        task = bot.submit("job", "book")
        bot.submit("job", "Bern")
        bot.deploy(booking(*questions, policy=policy))
        bot.submit("job", "Rome")
        with pytest.raises(TaskFailed, match="StepsChanged"):
            task.result()


def test_a_consumed_message_that_new_code_does_not_read_becomes_a_turn():
    with Harness(booking("from", "to")) as bot:
        bot.submit("job", "book")
        bot.submit("job", "Bern", key="2")
        bot.deploy(booking())
        bot.tasks("job")[0].retry(accept_differences=True)  # the new code leaves out the questions
        assert [task.result() for task in bot.tasks("job")] == [{}, None, "what is Bern?"]


@pytest.mark.parametrize("loser", ["signal", "message"])
def test_a_wait_that_loses_a_race_by_a_hair_does_not_lose_its_answer(loser):
    async def job(ctx, text):
        if text != "race":
            return text
        await ctx.post("out", "ready?")
        waits = [ctx.wait_for("first"), ctx.wait_for("second") if loser == "signal" else ctx.next_message()]
        tasks = list(map(asyncio.create_task, waits))
        done, pending = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
        for task in pending:
            task.cancel()
        await ctx.sleep("1h")
        return [task.result() for task in done], await ctx.wait_for("second", timeout="1h")

    with Harness(release(job, conversation=lambda text: "ada")) as bot:
        task = bot.submit("job", "race")
        for name, value in ("first", b"\x01"), ("second", b"\x02"):  # both arrive before the handler wakes
            bot._replica.command(
                lambda commands, reply, name=name, value=value: commands.signal(
                    reply, task=task.id, name=name, value=value, key=None
                )
            )
        bot.submit("job", "hello")
        assert task.result(within="3h") == [[1], 2]
        assert bot.tasks("job")[-1].result() == "hello"


def test_an_answer_to_a_post_whose_content_a_rerun_changes_is_reported(caplog):
    drafts = itertools.count(1)

    async def job(ctx, payload):
        with ctx.may_differ():
            await ctx.post("out", f"draft {next(drafts)}")
        await ctx.wait_for("rating")

    bot, task = deployed(job, job, "during wait_for rating")
    with bot:
        task.signal("rating")
        assert "it took an answer to job/1/#1 as that was sent" in caplog.text


async def by_asyncio(wait):
    async with asyncio.timeout(3600):
        return await wait


async def by_anyio(wait):
    with anyio.fail_after(3600):
        return await wait


async def by_wait_for(wait):
    return await asyncio.wait_for(wait, 3600)


def limited(limit):
    async def job(ctx, payload):
        try:
            verdict = await limit(ctx.wait_for("approval", returns=str))
        except TimeoutError:
            verdict = "expired"
        await ctx.post("out", verdict)
        await ctx.wait_for("end")
        return verdict

    return release(job)


@pytest.mark.parametrize("limit", [by_asyncio, by_anyio, by_wait_for])
def test_a_timer_around_a_wait_fires_and_a_late_answer_changes_nothing(limit):
    with Harness(limited(limit)) as bot:
        task = bot.submit("job")
        bot.skip("61m")
        assert bot.posts() == ["expired"]
        with pytest.raises(WrongState, match="is not open"):
            task.signal("approval", "late")
        bot.crash()
        task.signal("end")
        assert (task.result(within="2h"), bot.posts()) == ("expired", ["expired"])


@pytest.mark.parametrize("limit", [by_asyncio, by_anyio])
def test_a_restart_does_not_extend_such_a_timer(limit):
    with Harness(limited(limit)) as bot:
        bot.submit("job")
        bot.skip("50m")
        bot.crash()
        bot.skip("9m")
        assert bot.posts() == []
        bot.skip("2m")
        assert bot.posts() == ["expired"]


def test_each_attempt_gets_the_whole_timer():
    async def job(ctx, payload):
        return await by_asyncio(ctx.wait_for("approval", returns=str))

    with Harness(release(job, retries=1)) as bot:
        task = bot.submit("job")
        bot.skip("110m")
        task.signal("approval", "in time")
        assert task.result() == "in time"


def test_a_thread_that_a_step_starts_may_write_to_memory_and_a_rerun_stops():
    async def job(ctx, payload):
        def work():
            with ThreadPoolExecutor(1) as pool:
                pool.submit(ctx.memory.__setitem__, "name", 1).result()

        await ctx.step("work", work)

    with Harness(release(job, retries=0)) as bot:
        assert (bot.submit("job").state, bot.memory("name")) == ("done", 1)
        bot.crash(at="after step work")
        with pytest.raises(TaskFailed, match="a thread wrote 'name' to memory while step 'work' ran"):
            bot.submit("job").result()


@pytest.mark.parametrize("writer", ["step", "handler"])
def test_a_write_from_an_older_thread_is_kept_or_stops_the_rerun(writer):
    async def job(ctx, payload):
        running, written = threading.Event(), threading.Event()

        def write():
            running.wait(0 if ctx.attempt > 1 else 10)
            ctx.memory["name"] = 1
            written.set()

        def work():
            running.set()
            if writer == "step":
                pool.submit(write)
            written.wait(10)

        pending = pool.submit(write if writer == "handler" else int)
        await ctx.step("work", work)
        await asyncio.wrap_future(pending)
        if ctx.attempt == 1:
            raise ConnectionError

    with ThreadPoolExecutor(1) as pool, Harness(release(job)) as bot:
        task = bot.submit("job")
        if writer == "step":
            with pytest.raises(TaskFailed, match="a thread wrote 'name' to memory while step 'work' ran"):
                task.result(within="1m")
        else:
            task.result(within="1m")
            assert bot.memory("name") == 1
