"""Where reminders, erasure and failures meet retries, children and deploys."""

import pytest
from tests.agents import new_agent

from actonce import PayloadInvalid
from actonce.facade.status.health import handlers


def bot(handler, *, reminds=True, **options):
    agent = new_agent("kevin")
    agent.task("chat", **{"conversation": lambda text: "ada", "retries": 0, **options})(handler)
    if reminds:
        agent.task("remind")(lambda ctx, text: text)
    return agent


def fired(harness):
    harness.skip("61m")
    return sorted(task.result() for task in harness.tasks("remind"))


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize(("from_step", "state"), [("intent", "done"), ("answer", "erased"), (None, "erased")])
def test_an_erasure_counts_only_if_its_call_still_does(run_agent, in_step, from_step, state):
    bug = [True]

    async def chat(ctx, text):
        async def intent():
            if bug and in_step:
                await ctx.erase_conversation()
            return bool(bug)

        if await ctx.step("intent", intent) and not in_step:
            await ctx.erase_conversation()
        await ctx.step("answer", str)
        assert not bug

    harness = run_agent(bot(chat))
    task = harness.submit("chat", "do not forget me")
    bug.clear()
    task.retry(from_step=from_step)
    harness.skip("1m")
    assert task.state == state


def test_an_attempt_that_does_not_ask_erases_nothing(run_agent):
    def chat(ctx, text):
        if ctx.attempt == 1:
            ctx.erase_conversation()
            raise ValueError("once more")

    harness = run_agent(bot(chat, retries=1))
    task = harness.submit("chat", "hello")
    harness.skip("1m")
    assert task.state == "done"


@pytest.mark.parametrize("texts", [["pills", "dentist"], ["pills", "dentist", "pills"]])
def test_the_schedule_of_the_run_that_succeeded_fires(run_agent, texts):
    async def chat(ctx, text):
        async def tool():
            await ctx.schedule("one", "remind", texts[ctx.attempt - 1], every="1h")
            await ctx.schedule("gone", "remind", texts[ctx.attempt - 1], every="1h")
            await ctx.unschedule("gone")
            assert ctx.attempt == len(texts)

        await ctx.step("tool", tool)

    harness = run_agent(bot(chat, retries=2))
    harness.submit("chat", "hello")
    assert fired(harness) == texts[-1:]


def test_a_retry_from_a_step_corrects_a_schedule(run_agent):
    texts = ["wrong", "right"]

    async def chat(ctx, text):
        await ctx.schedule("one", "remind", await ctx.step("parse", texts.pop, 0), every="1h")
        assert not texts

    harness = run_agent(bot(chat))
    harness.submit("chat", "hello").retry(from_step="parse")
    assert fired(harness) == ["right"]


def test_the_schedule_of_a_child_belongs_to_the_conversation(run_agent):
    async def chat(ctx, text):
        if text == "forget me":
            return await ctx.erase_conversation()
        return await ctx.gather(await ctx.spawn("tool", text))

    agent = bot(chat)

    @agent.task("tool")
    async def tool(ctx, text):
        await ctx.schedule("pills", "remind", text, every="1h")
        return [one["conversation"] for one in await ctx.schedules()]

    harness = run_agent(agent)
    for user in ("ada", "bo"):
        assert harness.submit("chat", user, conversation=user).result() == [[f"chat/{user}"]]
    harness.submit("chat", "forget me", conversation="bo")
    assert fired(harness) == ["ada"]


def test_a_reminder_of_the_same_kind_answers_no_failure(run_agent):
    async def chat(ctx, text):
        await ctx.schedule("one", "chat", "tick", every="1h")
        assert text != "boom"
        return [failure.payload for failure in await ctx.failures()]

    harness = run_agent(bot(chat))
    harness.submit("chat", "boom")
    harness.skip("61m")
    assert harness.submit("chat", "hello").result() == ["boom"]


def test_status_warns_of_schedules_without_a_handler(run_agent):
    async def chat(ctx, text):
        await (ctx.schedule("one", "remind", text, every="1h") if text else ctx.unschedule("one"))

    harness = run_agent(bot(chat))
    harness.submit("chat", "pills")
    harness.deploy(bot(chat, reminds=False))
    [warning] = handlers(harness._replica.engine)
    assert "kind 'remind', so its schedules do not fire" in warning
    harness.submit("chat", "")
    assert not list(handlers(harness._replica.engine))


def test_a_predicate_that_returns_a_coroutine_is_refused(run_agent):
    async def is_stop(text):
        return False

    with pytest.raises(PayloadInvalid, match="returned a coroutine: it must be sync"):
        run_agent(bot(print, interrupt=lambda text: is_stop(text))).submit("chat", "hello")
