"""Recipes for several agents from before attributes and `ctx.first`. Programs that copied them keep working."""

import asyncio

import pytest

from actonce import Agent, Context, NonRetryable, TaskFailed
from actonce.testing import explore

agent = Agent("office", guard="majority", replay="exact", on_doubt="pause")


async def ask_model(question: str) -> str:
    if question == "dodos":
        raise NonRetryable("the model refuses")
    if question == "sloths":
        await asyncio.Event().wait()
    return f"All about {question}"


@agent.task("research", concurrency=8)
async def research(ctx: Context, question: str) -> str:
    return await ctx.step("model", ask_model, question)


# These three handlers are as release 0.8.0 printed them.


@agent.task("fastest")
async def fastest(ctx: Context, questions: list[str]) -> str:
    children = await asyncio.gather(*(ctx.spawn("research", one, cancel_with_parent=True) for one in questions))

    async def first_answer() -> str:
        waits = [asyncio.create_task(ctx.gather(child, return_exceptions=True)) for child in children]
        try:
            for wait in asyncio.as_completed(waits):
                (answer,) = await wait
                if not isinstance(answer, TaskFailed):
                    return answer
            return "No answer."
        finally:
            for wait in waits:
                wait.cancel()

    answer = await ctx.step("first", first_answer)
    for child in children:
        await ctx.cancel(child)
    return answer


@agent.task("survey")
async def survey(ctx: Context, questions: list[str]) -> list[str]:
    answers = []
    for question in questions:
        answers += await ctx.gather(await ctx.spawn("research", question, cancel_with_parent=True))
        note = {"task": ctx.task, "text": f"{len(answers)} of {len(questions)}"}
        await ctx.gather(await ctx.spawn("progress", note))  # waiting keeps the notes in order
    return answers


@agent.task("progress")
async def progress(ctx: Context, note: dict) -> None:
    ctx.memory.put(f"progress/{note['task']}", note["text"], ttl="7d")


def first_answer(bot):
    assert bot.submit("fastest", ["sloths", "owls"]).result() == "All about owls"
    assert [child.state for child in bot.tasks("research")] == ["cancelled", "done"]


def progress_in_memory(bot):
    assert bot.submit("survey", ["herons", "owls"], key="birds").result() == ["All about herons", "All about owls"]
    assert bot.memory("progress/survey/birds") == "2 of 2"


SCENARIOS = [first_answer, progress_in_memory]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_recipe_passes_a_strict_test(scenario, run_agent):
    scenario(run_agent(agent, strict=True))


@pytest.mark.soak
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_recipe_passes_every_trial(scenario):
    assert explore(agent, scenario).takeovers


def test_a_failed_child_does_not_win(run_agent):
    bot = run_agent(agent)
    assert bot.submit("fastest", ["dodos", "owls"]).result() == "All about owls"
    assert bot.submit("fastest", ["dodos"]).result() == "No answer."


def test_progress_is_readable_while_its_task_runs(run_agent):
    bot = run_agent(agent)
    seen = []
    bot.at("before step model#2", lambda: seen.append(bot.memory("progress/survey/birds")))
    progress_in_memory(bot)
    assert seen == ["1 of 2"]
