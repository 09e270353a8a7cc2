"""The rows of the table, and the trials of one row."""

import io
from contextlib import redirect_stdout
from typing import NamedTuple

from tests.agents import new_agent
from tests.integrations.parallel import programs
from tests.integrations.parallel.programs import THREE, TWO
from tests.integrations.parallel.services import judge, services
from tests.marks import require

from actonce import TaskFailed
from actonce.testing import Harness, explore

ONE = ("ann",)
# Each program, with the people whom it must refund.
SHARED = {
    "gather": TWO,
    "gather_after_lookups": TWO,
    "equal_runs": ("ann", "ann"),
    "task_group": TWO,
    "semaphore": THREE,
    "semaphore_after_lookups": TWO,
    "timeout": ONE,
    "expired_timeout": TWO,
    "parallel_tools": TWO,
    "gathering_tool": TWO,
    "sub_agents": TWO,
}
OWN = {
    "loop": {"handoff": ONE, "retry": ONE},
    "openai_agents": {"handoff": TWO, "retry": ONE, "as_tool": TWO},
    "pydantic_ai": {"handoff": TWO, "retry": ONE},
    "langgraph": {
        "handoff": TWO,
        "retry": ONE,
        "retry_of_subgraphs": TWO,
        "retry_of_tools": TWO,
        "send": TWO,
        "subgraphs": TWO,
        "tasks": TWO,
        "tool_node": TWO,
        "without_threads": TWO,
    },
}
ALSO_STEADY = {
    "gather_after_lookups",
    "semaphore_after_lookups",
    "sub_agents",
    "gathering_tool",
    "retry_of_tools",
    "tool_node",
}
# The programs whose runs are known only by what varies in a fresh row. Such a run stops once it has acted.
KNOWN_BY_INPUT = {
    "pydantic_ai": {*SHARED, "handoff"} - {"expired_timeout", "parallel_tools", "gathering_tool", "sub_agents"},
    "langgraph": {*SHARED, "handoff", "retry", "retry_of_tools", "tool_node"},
}
PLANS = ({"faults": ["fail", "rerun"], "sample": 14}, {"faults": ["crash", "cut", "offline"], "sample": 5})


class Row(NamedTuple):
    loop: str
    program: str
    is_steady: bool = False

    def __str__(self):
        return f"{self.loop}-{self.program}-{'steady' if self.is_steady else 'fresh'}"


class Outcome(NamedTuple):
    verdict: str
    evidence: str


def list_rows():
    for loop, own in OWN.items():
        for program in SHARED | own:
            yield Row(loop, program)
            is_cured = program in KNOWN_BY_INPUT.get(loop, ()) and program != "equal_runs"
            if is_cured or (program in ALSO_STEADY and loop != "loop"):
                yield Row(loop, program, is_steady=True)


def agent_of(row):
    loop = require(f"tests.integrations.parallel.with_{row.loop}")
    work = getattr(programs, row.program)(loop) if row.program in SHARED else getattr(loop, row.program)()
    agent = new_agent("shop")
    if row.loop == "loop":
        agent.task("turn")(loop.turn)

    @agent.task("work")
    async def handler(ctx, _):
        services.handler_runs += 1
        return await work()

    return agent


def run_once(row, bot, failing_call=None):
    services.reset(is_steady=row.is_steady, failing_call=failing_call)
    conversation = None if row.program == "without_threads" else "desk"
    try:
        ending = answer = bot.submit("work", key=1, conversation=conversation).result(within="5m")
    except TaskFailed as error:
        ending, answer = error, None
    verdict = judge((SHARED | OWN[row.loop])[row.program], services.receipts, answer)
    return Outcome(verdict, f"the bank made {services.receipts}, and the task ended with: {ending}")


def try_faults(row, **plan):
    """Return the outcome of each trial that `explore` makes with these options."""
    outcomes = []
    with redirect_stdout(io.StringIO()):
        trials = explore(agent_of(row), lambda bot: outcomes.append(run_once(row, bot)), timeout=300, **plan).trials
    return dict(zip(trials, outcomes[-len(trials) :], strict=True))


def try_model_errors(row):
    """Return the outcomes without a fault, and with an error in each call of the model.

    They run on one replica. `explore` cannot fail a call inside a node or a tool, which is no step.
    """
    agent = agent_of(row)

    def run(failing_call):
        with Harness(agent, timeout=300) as bot:
            return run_once(row, bot, failing_call)

    calm = run(None)
    return {"no fault": calm} | {f"model error #{call}": run(call) for call in range(1, services.model_calls + 1)}


def try_row(row, plans=PLANS, seed=0):
    outcomes = try_model_errors(row)
    for plan in plans:
        outcomes |= try_faults(row, seed=seed, **plan)
    return outcomes
