"""Four ways to let several agents work together.

Each agent is a kind of task, and is started as a child. It can then run on any replica, and has its own retries and its
own line in `actonce tasks`. The sub-agents of LangGraph, OpenAI Agents and PydanticAI need no child, because they run
inside their parent's task.

Put OPENAI_API_KEY into `.env`, and start the replicas:

    actonce install loop
    actonce dev team_agent.py:agent --env-file .env

Then try each way in a second terminal:

    actonce submit report '"herons and owls"' --wait 120
    actonce submit support '"Please refund invoice 7."' --wait 120
    actonce submit fastest '["herons", "owls"]' --wait 120
    actonce submit survey '["herons", "owls"]' --key birds
    actonce explain survey/birds
"""

import asyncio
from typing import Any

from openai import AsyncOpenAI

from actonce import Agent, Context, FileSink, TaskFailed
from actonce.loop import run_turn

MODEL: dict[str, Any] = {"client": AsyncOpenAI(), "model": "gpt-5.4-mini"}

agent = Agent("team")
agent.sink("refunds", FileSink("refunds.jsonl"))


# 1. Gather the answers of workers


@agent.task("report")
async def report(ctx: Context, topic: str) -> list[str]:
    """Ask the model for a plan, and give each question to a worker. A second `run_turn` could sum the answers up."""
    plan: str = await run_turn(ctx, topic, prompt="List questions on this topic, one on each line.", **MODEL)
    questions = [line for line in plan.splitlines() if line.strip()]
    workers = await asyncio.gather(*(ctx.spawn(research, one) for one in questions))
    answers = await ctx.gather(*workers, return_exceptions=True)
    return ["No answer." if isinstance(answer, TaskFailed) else answer for answer in answers]


@agent.task("research", concurrency=8)
async def research(ctx: Context, question: str) -> str:
    """At most eight of these workers run at once in the whole mesh."""
    answer: str = await run_turn(ctx, question, prompt="Answer in one paragraph.", **MODEL)
    return answer


# 2. Use a sub-agent as a tool


async def refund(ctx: Context, invoice: int) -> str:
    """Refund an invoice."""
    await ctx.post("refunds", {"invoice": invoice})
    return "Refunded."


@agent.task("billing")
async def billing(ctx: Context, request: str) -> str:
    """If this sub-agent's model fails after the refund, its retry continues from there.

    The outer model hears of a failure only when no attempt is left.
    """
    answer: str = await run_turn(ctx, request, prompt="You settle invoices.", tools=[refund], **MODEL)
    return answer


async def ask_billing(ctx: Context, request: str) -> str:
    """Hand a request about an invoice to the billing agent."""
    # A chat's user does not see the child's stream. So if you need an approval, ask for it here.
    (answer,) = await ctx.gather(await ctx.spawn(billing, request))
    return answer


@agent.task("support")
async def support(ctx: Context, text: str) -> str:
    answer: str = await run_turn(ctx, text, prompt="Help the customer.", tools=[ask_billing], **MODEL)
    return answer


# 3. Take the first answer


@agent.task("fastest")
async def fastest(ctx: Context, questions: list[str]) -> str:
    """Return the first answer, and cancel the other children. `actonce dead list` then shows those.

    `ctx.first` takes up to 32 waits. It saves the winner, so a replay takes the same answer even if other children have
    finished since. Cancelling a child undoes nothing, so let the children only read, and act on the answer here.
    """
    children = await asyncio.gather(*(ctx.spawn(research, one) for one in questions))
    running = [child.id for child in children]
    while running:
        winner, (answer,) = await ctx.first(**{task: ctx.gather(task, return_exceptions=True) for task in running})
        running.remove(winner)
        if not isinstance(answer, TaskFailed):
            for loser in running:
                await ctx.cancel(loser)
            return str(answer)
    return "No answer."


# 4. Show progress


@agent.task("survey")
async def survey(ctx: Context, questions: list[str]) -> list[str]:
    """Your app reads the progress with `handle.attributes()`, on any replica and also after a crash."""
    answers: list[str] = []
    for question in questions:
        answers += await ctx.gather(await ctx.spawn(research, question))
        ctx.set_attributes(progress=f"{len(answers)} of {len(questions)}")
    return answers
