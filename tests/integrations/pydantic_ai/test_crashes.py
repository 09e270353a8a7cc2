"""Every way to run a PydanticAI agent, with a crash at each call."""

import asyncio
from unittest.mock import ANY

import pytest
from tests.integrations.crashes import CALLS, agent_of, approver, clock, crash_at_each_call, turn
from tests.marks import require

import actonce

pytestmark = pytest.mark.slow

HISTORY = "messages"


@pytest.fixture
def ai():
    return require("pydantic_ai")


@pytest.fixture
def adapter(ai):
    return require("actonce.integrations.pydantic_ai")


@pytest.fixture
def scripted(ai, adapter):
    """Builds an agent that calls each of its tools in turn, and then says its prompt's last word and their results."""
    function = require("pydantic_ai.models.function")

    def build(name, *tools, **options):
        async def respond(messages, info):
            CALLS[name] += 1
            parts = [part for message in messages for part in message.parts]
            results = [part.content for part in parts if isinstance(part, ai.ToolReturnPart)]
            if len(results) < len(tools):
                return ai.ModelResponse([ai.ToolCallPart(info.function_tools[len(results)].name, {}, "call")])
            return ai.ModelResponse([ai.TextPart(" ".join([parts[0].content.split()[-1], *results]))])

        async def stream(messages, info):
            [part] = (await respond(messages, info)).parts
            if isinstance(part, ai.ToolCallPart):
                yield {0: function.DeltaToolCall(part.tool_name, "{}", tool_call_id="call")}
            else:
                yield part.content[:2]
                yield part.content[2:]

        model = function.FunctionModel(respond, stream_function=stream)
        return ai.Agent(
            model,
            name=name,
            tools=tools,
            capabilities=[adapter.ActonceDurability(reads=["ask", "closure", "deps", "search"], **options)],
        )

    return build


async def search() -> str:
    CALLS["search"] += 1
    return "found"


async def pay() -> str:
    CALLS["pay"] += 1
    return "paid"


def new_text(event):
    if event.event_kind == "part_start":
        return getattr(event.part, "content", "")
    return getattr(event.delta, "content_delta", "") if event.event_kind == "part_delta" else ""


async def run(agent, prompt, **options):
    return (await agent.run(prompt, **options)).output


async def run_stream(agent, prompt, **options):
    async with agent.run_stream(prompt, **options) as result:
        return "".join([text async for text in result.stream_text(delta=True, debounce_by=None)])


async def run_stream_events(agent, prompt, **options):
    async with agent.run_stream_events(prompt, **options) as events:
        return "".join([new_text(event) async for event in events])


async def with_event_handler(agent, prompt, **options):
    pieces = []

    async def handle(context, events):
        pieces.extend([new_text(event) async for event in events])

    await agent.run(prompt, event_stream_handler=handle, **options)
    return "".join(pieces)


async def iterate(agent, prompt, **options):
    pieces = []
    async with agent.iter(prompt, **options) as nodes:
        async for node in nodes:
            if agent.is_model_request_node(node):
                async with node.stream(nodes.ctx) as events:
                    pieces += [new_text(event) async for event in events]
    return "".join(pieces)


def run_sync(agent, prompt, **options):
    return agent.run_sync(prompt, **options).output


def run_stream_sync(agent, prompt, **options):
    with agent.run_stream_sync(prompt, **options) as result:
        return "".join(result.stream_text(delta=True, debounce_by=None))


def handler_of(way, agent, options=lambda ctx: {}):
    async def awaiting(ctx, _):
        return await way(agent, f"{clock()} go", **options(ctx))

    def blocking(ctx, _):
        with asyncio.Runner():  # closes the event loop that PydanticAI would leave to the thread
            return way(agent, f"{clock()} go", **options(ctx))

    return blocking if way in (run_sync, run_stream_sync) else awaiting


@pytest.mark.parametrize(
    "way", [run, run_stream, run_stream_events, with_event_handler, iterate, run_sync, run_stream_sync]
)
def test_each_way_to_run(way, ai, adapter, scripted):
    tools = [search, ai.Tool(adapter.effect(pay), requires_approval=True)]
    desk = scripted("desk", *tools, history=True, stream=True, approvals=way is run)
    handler = handler_of(way, desk, lambda ctx: {"capabilities": [adapter.Approvals(approver(ctx))]})
    outcome, calls = crash_at_each_call(handler, history=HISTORY)
    assert outcome == ("go found paid", "go found paid", [ANY], 6)
    assert calls == {"desk": 3, "search": 1, "pay": 1}


@pytest.mark.parametrize(("outer", "inner"), [(run, run_stream_events), (run_sync, run)])
def test_an_agent_in_a_tool_keeps_its_finished_calls(outer, inner, ai, adapter, scripted):
    expert = scripted("expert", search, adapter.effect(pay), ai.Tool(adapter.effect(pay), name="tip"))

    async def ask() -> str:
        return await inner(expert, "owls")

    outcome, calls = crash_at_each_call(handler_of(outer, scripted("desk", ask)), history=HISTORY)
    assert (outcome[0], calls) == ("go owls found paid paid", {"desk": 2, "expert": 4, "search": 1, "pay": 2})


@pytest.mark.parametrize("through", ["deps", "closure"])
def test_a_tool_that_runs_again_gets_nothing_stale_from_its_agent(through, ai, adapter, scripted):
    tickets = iter(["closed", "open"])

    async def ask() -> str:
        notes = set()

        async def deps(context: ai.RunContext) -> str:
            context.deps.add("noted")
            return "ok"

        async def closure() -> str:
            notes.add("noted")
            return "ok"

        await run(scripted("clerk", locals()[through]), "note", deps=notes if through == "deps" else None)
        return " ".join([*notes, await run(scripted("expert", adapter.effect(pay)), next(tickets))])

    agent = agent_of(handler_of(run, scripted("desk", ask)))
    outcome, calls, _ = turn(agent, HISTORY, "during step desk__function_toolset__<agent>.call_tool:ask")
    assert (outcome[0], calls["clerk"], calls["pay"]) == ("go noted open paid", 2, 1)


def test_parallel_event_streams_do_not_swap_their_answers(scripted):
    desk = scripted("desk")
    orders = iter([["owl", "heron"], ["heron", "owl"]])

    async def handler(ctx, _):
        return await asyncio.gather(*(run_stream_events(desk, topic) for topic in next(orders)))

    outcome, calls, _ = turn(agent_of(handler), HISTORY, "before return")
    assert (outcome[0], calls) == (["heron", "owl"], {"desk": 2})


def test_approvals_need_a_durable_agent(ai, adapter):
    approvals = adapter.Approvals(lambda request: True)
    plain = ai.Agent("test", tools=[ai.Tool(pay, requires_approval=True)], capabilities=[approvals])
    with pytest.raises(actonce.TaskFailed, match="give the agent ActonceDurability"):
        turn(agent_of(handler_of(run, plain)), HISTORY)


def test_a_message_history_beside_the_stored_one_is_reported(ai, scripted, caplog):
    desk = scripted("desk", history=True)

    async def handler(ctx, _):
        first = await desk.run("one")
        await desk.run("two", message_history=first.all_messages())
        assert "import_history" not in caplog.text
        await desk.run("three", message_history=first.all_messages())

    turn(agent_of(handler), HISTORY)
    assert "ignores the history 'messages'" in caplog.text
