"""`stream=True` emits what a graph says to its user, once."""

import pytest

pytest.importorskip("langgraph")

from langchain_core.tools import tool
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import interrupt
from tests.integrations.crashes import agent_of, approver
from tests.integrations.langgraph.langgraph_apps import Script, crash_everywhere, history, turn

from actonce import ConfigError
from actonce.integrations.langgraph import durable

pytestmark = pytest.mark.slow


def saying(text):
    return lambda state: {"messages": [Script(lines=[text]).invoke("?")]}


def chain(**nodes):
    return StateGraph(MessagesState).add_sequence(list(nodes.items())).add_edge(START, next(iter(nodes)))


def handler_of(builder, stream=True):
    graph = durable(builder.compile(), reads=["look"], stream=stream)
    return lambda ctx, _: history(graph.invoke({"messages": [("ai", "Earlier.")]}, approve=approver(ctx)))


@pytest.mark.parametrize("version", ["v1", "v2"])
def test_tokens_come_one_by_one(run_agent, version):
    graph = durable(chain(inner=chain(model=saying("Hello there")).compile()).compile())

    async def handler(ctx, _):
        output = await graph.ainvoke({"messages": []}, stream=True, version=version)
        return history(output if version == "v1" else output.value)

    task = run_agent(agent_of(handler)).submit("turn")
    assert task.result() == ["Hello there"]
    assert [tuple(event.values()) for event in task.events()] == [
        ("delta", "Hello "),
        ("delta", "there"),
        ("message", "Hello there"),
    ]


def test_tools_and_inner_models_stay_private():
    secret = Script(lines=["secret"])

    def work(state):
        secret.invoke("?", {"tags": ["nostream"]})
        secret.with_structured_output({"title": "Route", "type": "object", "properties": {}}).invoke("?")
        secret.invoke("?", response_format={"type": "json_object"})
        look = tool("look", description="Looks.")(lambda: secret.invoke("?").text)
        return {"messages": [look.invoke({"type": "tool_call", "name": "look", "args": {}, "id": "1"})]}

    builder = chain(echo=lambda state: state, work=work, answer=saying("Shipped."))
    assert crash_everywhere(handler_of(builder))[:2] == (["Earlier.", "secret", "Shipped."], "Shipped.")


def test_a_node_that_resumes_does_not_say_its_text_again():
    def confirm(state):
        update = saying("May I?")(state)
        interrupt("?")
        return update

    assert crash_everywhere(handler_of(chain(confirm=confirm, end=saying("Done."))))[1] == "May I?Done."


def test_a_rerun_keeps_the_order_of_a_node_and_its_subgraph():
    inner = chain(one=saying("One."), two=saying("Two.")).compile()
    builder = chain(outer=lambda state: inner.invoke(saying("Intro.")(state)))
    assert crash_everywhere(handler_of(builder))[1] == "Intro.One.Two."


def test_parallel_models_take_turns(run_agent):
    def node(state):
        list(zip(*(Script(lines=[text]).stream(text) for text in ("a b ", "x y")), strict=True))

    events = run_agent(agent_of(handler_of(chain(node=node)))).submit("turn").events()
    assert "".join(event["text"] for event in events if event["type"] == "delta") == "a b x y"


def test_half_an_answer_is_withdrawn():
    class Broken(Script):
        def _stream(self, *args, **options):
            yield next(super()._stream(*args, **options))
            raise ConnectionError

    model = Broken(lines=["Half of it"]).with_fallbacks([Script(lines=["Whole."])])
    assert turn(handler_of(chain(node=lambda state: {"messages": [model.invoke("?")]})))[0][1] == "Whole."


def test_a_list_names_the_nodes_that_speak():
    builder = chain(summary=saying("So far"), answer=saying("Hello"))
    assert turn(handler_of(builder, ["answer"]))[0][1] == "Hello"
    for stream in ("answer", ["anwser"]):
        with pytest.raises(ConfigError, match=r"out of \['answer', 'summary'\]"):
            handler_of(builder, stream)
