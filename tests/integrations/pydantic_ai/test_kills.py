"""The PydanticAI adapter on three real replicas, of which the owner is killed at a call boundary."""

import base64
import json
import runpy
from collections import Counter
from pathlib import Path

import pytest
from tests.integrations.boundaries import Mesh
from tests.integrations.model_server import WAIT_S, ModelServer, call_tools, place_in_turn, refuse, say
from tests.marks import others_soak, require

import actonce

pytestmark = [
    pytest.mark.slow,
    pytest.mark.preloads("pydantic_ai.models.openai", "openai.resources.chat", "actonce.integrations.pydantic_ai"),
]

APP = Path(__file__).with_name("pydantic_ai_app.py")
ANSWER = "It is all done."
TURN = ["model 1", "search long", "model 2", "draw", "model 3", "mail", "model 4", "log", "reply"]
TOOLS = {
    "work": [[("search", {"text": "long"})], [("draw", {})], [("mail", {"to": "ada"})]],
    "parallel": [[("search", {"text": "fast"}), ("search", {"text": "slow"}), ("mail", {"to": "ada"})]],
    "refund": [[("search", {"text": "order"})], [("refund", {"euros": 40})]],
    "fallback": [[("search", {"text": "order"})]],
}
"""The first word of a prompt -> the calls of each response. Each numbers its calls from 0, as some models do."""


def script(request):
    prompts = [one["content"] for one in request["messages"] if one["role"] == "user" and "asked" in one["content"]]
    goal = prompts[-1].split()[0]
    place = place_in_turn(request)
    if (goal, place, request["model"]) == ("fallback", 1, "first"):
        return refuse(401)
    if place > len(TOOLS[goal]):
        return say(ANSWER)
    return call_tools(*((*call, f"call_{index}") for index, call in enumerate(TOOLS[goal][place - 1])))


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    require("pydantic_ai.models.openai")
    with ModelServer(script) as server, Mesh(APP, tmp_path_factory.mktemp("mesh"), server) as mesh:
        yield mesh


@pytest.mark.parametrize(
    ("kind", "boundaries"),
    [("chat", [name for name in TURN if name not in ("mail", "reply")]), ("sync-chat", ["draw", "model 4"])],
)
def test_no_finished_call_repeats_and_the_history_is_whole(mesh, kind, boundaries, monkeypatch):
    for boundary in boundaries:
        result, counts = mesh.run(kind, "work", conversation="ada", kill_at=boundary)
        assert result == ANSWER
        assert counts == Counter([*TURN, boundary]), boundary

    monkeypatch.setenv("OPENAI_API_KEY", "unused")
    app = runpy.run_path(str(APP))
    sent = mesh.server.bodies("model 4")[-1]["messages"]  # all turns, as the last request had them
    turn = ["user", "assistant", "tool", "assistant", "tool", "user", "assistant", "tool", "assistant"]
    assert [message["role"] for message in sent if message["role"] != "system"] == (turn * len(boundaries))[:-1]
    assert [message["content"] for message in sent].count(app["DOCUMENT"]) == len(boundaries)
    assert json.dumps(sent).count(base64.b64encode(app["IMAGE"]).decode()) == len(boundaries)
    assert [message["content"] for message in sent].count(ANSWER) == len(boundaries) - 1
    keys = mesh.server.bodies("mail")
    assert len(set(keys)) == len(keys)


def test_a_kill_in_an_effect_tool_is_reported_and_not_repeated(mesh):
    since = len(mesh.server.calls)
    handle = mesh.submit("chat", "work", conversation="bob", kill_at="mail")
    assert "mail:1.3.call_0" in mesh.doubt()
    assert mesh.server.counts(since) == Counter(TURN[: TURN.index("mail") + 1])
    mesh.confirm()
    assert (handle.result(WAIT_S), mesh.server.counts(since)) == (ANSWER, Counter(TURN))


def test_parallel_tools_that_finished_do_not_repeat(mesh):
    mesh.restart_killed()
    since = len(mesh.server.calls)
    hold = mesh.server.hold("search slow")
    handle = mesh.client.submit("chat", "parallel", conversation="cyd")
    finished = (event["id"] for event in handle.stream() if event["type"] == "tool_result")
    assert {next(finished), next(finished)} == {"call_0", "call_2"}
    finished.close()
    mesh.kill_at(hold)
    assert handle.result(WAIT_S) == ANSWER
    once = ["model 1", "search fast", "search slow", "mail", "model 2", "log", "reply"]
    assert mesh.server.counts(since) == Counter([*once, "search slow"])
    results = [one["content"] for one in mesh.server.bodies("model 2")[-1]["messages"] if one["role"] == "tool"]
    assert results == ["found fast", "found slow", "sent to ada"]


def test_a_takeover_does_not_ask_the_model_that_failed_again(mesh):
    since = len(mesh.server.calls)
    assert mesh.run("chat", "fallback", conversation="dan", kill_at="search order")[0] == ANSWER
    asked = [(call.name, call.body["model"]) for call in mesh.server.calls[since:] if call.name.startswith("model")]
    assert asked == [("model 1", "first"), ("model 1", "second"), ("model 2", "first")]


@pytest.mark.parametrize("kind", others_soak(["chat", "sync-chat"], but=["chat"]))
def test_an_approval_and_its_stream_outlive_the_replica_that_asked(mesh, kind):
    mesh.restart_killed()
    since = len(mesh.server.calls)
    handle = mesh.client.submit(kind, "refund", conversation="eve")
    stream = handle.stream()
    question = next(event for event in stream if event["type"] == "approval")
    assert json.loads(question["arguments"]) == {"euros": 40}
    mesh.kill(mesh.server.calls[-1].caller)
    assert "refund" not in mesh.server.counts(since)
    next(event for event in stream if isinstance(event, actonce.StreamReset))
    handle.signal(question["signal"], True)
    events = list(stream)
    assert "".join(event["text"] for event in events if event["type"] == "delta") == ANSWER
    assert events[-1] == {"type": "message", "text": ANSWER}
    assert handle.result(WAIT_S) == ANSWER
    assert mesh.server.counts(since) == Counter(
        ["model 1", "search order", "model 2", "refund", "model 3", "log", "reply"]
    )
