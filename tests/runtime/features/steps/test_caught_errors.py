"""Which errors of steps a rerun of the handler sees again."""

import asyncio

import pytest
from tests.runtime.features.steps.scripted import TASK, Script, Sealed

from actonce import NonRetryable, Step
from actonce.facade.status.reporting import _story_line


class Unavailable(Exception):
    def __init__(self, *, status):
        super().__init__(f"status {status}")
        self.status = status


def flaky(script, name="primary", failures=1):
    def call(*args):
        if script.count(name) <= failures:
            raise Unavailable(status=503)
        return name

    return call


def steady(script, name):
    return lambda *args: f"{name} {script.count(name)}"


@pytest.mark.parametrize("interruption", ["crash", "error"])
def test_the_fallback_is_taken_again_although_the_primary_would_work(interruption):
    script = Script()

    @script.task()
    async def job(ctx, payload):
        try:
            answer = await ctx.step("primary", flaky(script))
        except Unavailable as error:
            answer = [error.status, await ctx.step("fallback", steady(script, "fallback"))]
        if interruption == "crash":
            await script.crash()
        elif ctx.attempt == 1:
            raise OSError("unrelated")
        return [answer, await ctx.step("summary", steady(script, "summary"))]

    assert script.run() == (True, [[503, "fallback 1"], "summary 1"])
    assert script.calls["primary"] == 1
    story = [_story_line(one) for one in script.lab.engine("a").ledger.state.steps_of(TASK)]
    assert any("step 'primary' raised 'Unavailable: status 503'" in line for line in story)


def test_so_it_is_in_a_sync_handler():
    script = Script()

    @script.task()
    def job(ctx, payload):
        try:
            answer = ctx.step("primary", flaky(script))
        except Unavailable:
            answer = ctx.step("fallback", steady(script, "fallback"))
        if ctx.attempt == 1:
            raise OSError("unrelated")
        return answer

    assert script.run() == (True, "fallback 1")
    assert script.calls["primary"] == 1


@pytest.mark.parametrize(("has_gone_on", "result"), [(False, "primary"), (True, None)])
def test_an_error_is_fixed_once_the_next_operation_has_begun(has_gone_on, result):
    script = Script()

    async def crash():
        await script.lab.lapse(1)  # so that all that is written reaches the disk
        await script.crash()

    @script.task()
    async def job(ctx, payload):
        try:
            return await ctx.step("primary", flaky(script))
        except Unavailable:
            await (ctx.step("fallback", crash) if has_gone_on else crash())

    assert script.run() == (True, result)


def test_a_step_that_ran_beside_it_is_no_later_step():
    script = Script()

    @script.task()
    async def job(ctx, payload):
        async def slow():
            await script.lab.lapse(1)

        found = await asyncio.gather(ctx.step("slow", slow), ctx.step("a", flaky(script)), return_exceptions=True)
        if isinstance(found[1], Exception):
            raise OSError("some failed")
        return found[1]

    assert script.run() == (True, "primary")


@pytest.mark.parametrize("how", ["itself", "wrapped", "group", "replayed"])
def test_an_error_that_ends_the_attempt_is_not_replayed(how):
    script = Script()

    @script.task(retries=1)
    async def job(ctx, payload):
        try:
            answer = await ctx.step("primary", flaky(script))
        except Unavailable as error:
            await ctx.step("notify", steady(script, "notify"))
            if how == "replayed":
                await script.crash()
            if how == "wrapped":
                raise OSError("gave up") from error
            if how == "group":
                raise ExceptionGroup("all failed", [error]) from None
            raise
        return [answer, await ctx.step("summary", steady(script, "summary"))]

    assert script.run() == (True, ["primary", "summary 1"])


def test_finished_items_are_kept_when_a_failed_one_runs_again():
    script = Script()

    def process(item):
        if script.count(item) == 1 and item == "b":
            raise Unavailable(status=503)
        return item.upper()

    @script.task()
    async def job(ctx, payload):
        found = []
        for item in "abcd":
            try:
                found.append(await ctx.step("item", process, item))
            except Unavailable as error:
                found.append(error)
        if isinstance(found[1], Exception):
            raise found[1]
        await script.crash()
        return found

    assert script.run() == (True, ["A", "B", "C", "D"])
    assert script.calls == {"a": 1, "b": 2, "c": 1, "d": 1}


@pytest.mark.parametrize("arguments", ["plain", "hidden"])
def test_after_dead_retry_a_loop_of_retries_does_not_shift_results(arguments):
    script = Script()

    async def model(question):
        if script.count("model") == 1:
            raise Unavailable(status=503)
        return question.upper()

    async def ask(ctx, question):
        box = [question]
        while True:
            try:
                if arguments == "plain":
                    return await ctx.step("model", model, question)
                return await ctx.step("model", lambda: model(box[0]))
            except Unavailable:
                pass

    @script.task(retries=0)
    async def job(ctx, payload):
        answers = [await ask(ctx, question) for question in "ab"]
        if ctx.attempt == 1:
            raise OSError("unrelated")
        await script.crash()
        return answers

    async def then():
        assert (await script.outcome())[0] is False
        return await script.retry()

    assert script.run(then) == (True, ["A", "B"])
    assert script.calls["model"] == {"plain": 4, "hidden": 5}[arguments]


def test_a_cancelled_step_does_not_run_again():
    script = Script()

    async def primary():
        if script.count("primary") == 1:
            await asyncio.Event().wait()
        return "primary"

    @script.task()
    async def job(ctx, payload):
        try:
            answer = await asyncio.wait_for(ctx.step("primary", primary), 1)
        except TimeoutError:
            answer = await ctx.step("fallback", steady(script, "fallback"))
        await script.crash()
        return await ctx.step("summary", str.upper, answer)

    assert script.run() == (True, "FALLBACK 1")
    assert script.calls["primary"] == 1


def test_an_error_that_cannot_be_rebuilt_runs_its_step_again():
    script = Script()

    def parse():
        script.count("parse")
        raise Sealed

    @script.task(retries=0)
    async def job(ctx, payload):
        try:
            answer = await ctx.step("parse", parse)
        except Sealed as error:
            answer = await ctx.step("repair", steady(script, "repair"), error.client)
        await script.crash()
        return answer

    assert script.run() == (True, "repair 1")
    assert script.calls["parse"] == 2


def test_changed_code_is_still_noticed_after_a_replayed_error():
    script = Script()

    @script.task()
    async def job(ctx, payload):
        try:
            await ctx.step("primary", flaky(script))
        except Unavailable:
            await ctx.step(f"fallback {script.crashes}", dict)
        await script.crash()

    assert script.run()[1].startswith("StepsChanged: a new step 'fallback 1' comes before 'fallback 0'")


@pytest.mark.parametrize("how", ["step", "handler", "wrapped", "group"])
def test_non_retryable_ends_the_task(how):
    script = Script()

    def refuse():
        script.count("refuse")
        raise NonRetryable("no such account")

    @script.task(retries=3)
    async def job(ctx, payload):
        if how == "handler":
            refuse()
        if how == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.step("refuse", refuse))
        try:
            await ctx.step(Step("refuse", retries=3), refuse)
        except NonRetryable as error:
            if how == "wrapped":
                raise RuntimeError("a framework's own error") from error
            raise

    assert script.run()[0] is False
    assert script.calls == {"refuse": 1}
