"""LangGraph on three real replicas, with the real OpenAI client, whose owner is killed at each call boundary."""

from collections import Counter
from pathlib import Path

import pytest
from tests.integrations.boundaries import Mesh
from tests.integrations.model_server import ModelServer, Reply, call_tools, place_in_turn, say
from tests.marks import require

pytestmark = [
    pytest.mark.slow,
    pytest.mark.preloads("langchain_openai", "openai.resources.chat", "actonce.integrations.langgraph"),
]

TURN = ["model 1", "read_report", "model 2", "draw", "model 3", "send_mail", "model 4", "before reply", "reply"]


def script(request):
    text = next(message["content"] for message in reversed(request["messages"]) if message["role"] == "user")
    replies = {
        "work": [
            Reply(text="One moment. ", tools=(("read_report", {}),)),
            call_tools(("draw", {})),
            call_tools(("send_mail", {"to": "ada"})),
            say("All is done."),
        ],
        "buy": [call_tools(("send_mail", {"to": "shop"}), ("pay", {"cents": 5})), say("Bought.")],
        "hello": [say("Hello.")],
    }
    return replies[text][place_in_turn(request) - 1]


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    require("langgraph")
    require("langchain_openai")
    agent_file = Path(__file__).with_name("langgraph_agent.py")
    with (
        ModelServer(script) as server,
        Mesh(agent_file, tmp_path_factory.mktemp("mesh"), server) as mesh,
    ):
        yield mesh


def test_no_finished_call_repeats_and_the_history_is_whole(mesh):
    """One test, so that the replicas start once."""
    for kind, boundaries in (("chat", TURN[:-1]), ("sync-chat", ["model 2", "send_mail", "before reply"])):
        for boundary in boundaries:
            check_turn(mesh, kind, boundary)
    check_interrupt(mesh)
    check_stream(mesh)


def check_turn(mesh, kind, boundary):
    chat = f"{kind} {boundary}"
    mesh.run(kind, {"chat": chat, "text": "hello"})
    is_in_doubt = boundary == "send_mail"
    confirms = "seen in the outbox" if is_in_doubt else None
    result, counts = mesh.run(kind, {"chat": chat, "text": "work"}, kill_at=boundary, confirms=confirms)
    assert counts == Counter(TURN if is_in_doubt else [*TURN, boundary]), chat
    assert result["messages"][-2] == ["tool", confirms or "sent to ada"]

    later, _ = mesh.run(kind, {"chat": chat, "text": "hello"})
    assert later["messages"] == [*result["messages"], ["human", "hello"], ["ai", "Hello."]]
    prompt = mesh.server.bodies("model 1")[-1]["messages"]
    roles = ["user", "assistant", "user", *["assistant", "tool"] * 3, "assistant", "user"]
    assert [message["role"] for message in prompt] == roles
    assert len(prompt[4]["content"]) == 300_000
    assert len(prompt[6]["content"][0]["image_url"]["url"]) > 133_000
    assert prompt[:9] == mesh.server.bodies("model 4")[-1]["messages"]


def check_interrupt(mesh):
    """The mail goes out beside the question, and the node that sent it runs again for the answer."""
    asked, counts = mesh.run("chat", {"chat": "shop", "text": "buy"}, kill_at="before reply")
    assert asked["asks"] == ["Pay 5?"]
    assert counts == Counter(["model 1", "send_mail", "before reply", "before reply", "reply"])
    done, counts = mesh.run("chat", {"chat": "shop", "answer": True}, kill_at="model 2")
    assert done["messages"][2:] == [["tool", "sent to shop"], ["tool", "paid"], ["ai", "Bought."]]
    assert counts == Counter(["pay", "model 2", "model 2", "before reply", "reply"])


def check_stream(mesh):
    for boundary in ("read_report", "model 4"):
        text, counts = mesh.run("tokens", {"chat": boundary, "text": "work"}, kill_at=boundary)
        assert text == "One moment. All is done."
        assert counts == Counter([*TURN[:-1], boundary])
