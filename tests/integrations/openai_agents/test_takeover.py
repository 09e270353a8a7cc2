"""Three real replicas and the SDK's real model clients, with the owner killed at each call boundary."""

import base64
import json
from collections import Counter
from pathlib import Path

import pytest
from tests.integrations.boundaries import NAMES, Mesh
from tests.integrations.model_server import WAIT_S, call_tools, place_in_turn, say
from tests.integrations.openai_agents.responses_server import ResponsesServer
from tests.marks import require

import actonce

pytestmark = [pytest.mark.slow, pytest.mark.preloads("actonce.integrations.openai_agents", "openai.resources")]

ANSWER = "The mail is on its way."
IMAGE = f"data:image/png;base64,{base64.b64encode(bytes(range(256)) * 200).decode()}"
PHOTO = f"data:image/png;base64,{base64.b64encode(b'photo' * 20_000).decode()}"
INPUT = [
    {"role": "user", "content": [{"type": "input_text", "text": "Go"}, {"type": "input_image", "image_url": PHOTO}]}
]
CALLS = ["model 1", "search", "model 2", "draw", "model 3", "model 4", "mail", "model 5", "reply"]


def script(request):
    if request["messages"][-1].get("content") == "Thanks":
        return say("You are welcome.")
    tools = ["search", "draw", "transfer_to_clerk", "send_mail"]
    place = place_in_turn(request)
    return call_tools((tools[place - 1], {})) if place <= len(tools) else say(ANSWER)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    require("agents")
    agent_file = Path(__file__).with_name("desk_agent.py")
    with (
        ResponsesServer(script) as server,
        Mesh(agent_file, tmp_path_factory.mktemp("mesh"), server) as mesh,
    ):
        yield mesh


def message(user, *, api="responses", stream=False, **more):
    return {"user": user, "api": api, "stream": stream, "input": INPUT, **more}


def check_history(mesh, user):
    """The next turn shows the model every item of the killed one, once."""
    assert mesh.run("chat", message(user, input="Thanks"))[0] == "You are welcome."
    items = mesh.server.bodies("model 1")[-1]["input"]
    kinds = [item.get("name") or item.get("role") or "output" for item in items]
    assert kinds == [
        *["user", "search", "output", "draw", "output", "transfer_to_clerk", "output", "send_mail", "output"],
        *["assistant", "user"],
    ]
    assert items[0] == INPUT[0]
    assert items[2]["output"] == "tea " * 75_000
    assert items[4]["output"] == [{"type": "input_image", "image_url": IMAGE}]
    assert items[9]["content"][0]["text"] == ANSWER


def read_text(events):
    text = ""
    for event in events:
        if isinstance(event, actonce.StreamReset):
            text = ""
        elif event["type"] == "delta":
            text += event["text"]
    return text


@pytest.mark.parametrize(
    ("boundary", "api", "stream"),
    [
        ("model 1", "chat", False),
        ("search", "responses", True),
        pytest.param("model 2", "chat", True, marks=pytest.mark.soak),
        ("draw", "responses", False),
        ("model 3", "responses", True),
        pytest.param("model 4", "chat", False, marks=pytest.mark.soak),
        ("model 5", "chat", True),
        pytest.param("model 5", "responses", False, marks=pytest.mark.soak),
        ("reply", "responses", True),
    ],
)
def test_no_finished_call_repeats(mesh, boundary, api, stream):
    user = f"{boundary}-{api}".replace(" ", "")
    result, counts = mesh.run("chat", message(user, api=api, stream=stream), kill_at=boundary, key=user)
    assert result == ANSWER
    assert counts == Counter(CALLS) + Counter([] if boundary == "reply" else [boundary])
    if stream:
        assert read_text(mesh.client.stream(f"chat/{user}")) == ANSWER
    check_history(mesh, user)


def test_a_kill_in_an_effect_does_not_repeat_it(mesh):
    since = len(mesh.server.calls)
    handle = mesh.submit("chat", message("doubt"), kill_at="mail")
    assert "send_mail" in mesh.doubt()
    assert mesh.server.counts(since) == Counter(CALLS[: CALLS.index("mail") + 1])
    mesh.confirm()
    assert (handle.result(WAIT_S), mesh.server.counts(since)) == (ANSWER, Counter(CALLS))


def test_an_approval_outlives_every_replica(mesh):
    mesh.restart_killed()
    since = len(mesh.server.calls)
    handle = mesh.client.submit("chat", message("approval", needs_approval=True))
    request = next(event for event in handle.stream() if isinstance(event, dict))
    assert (request["type"], request["name"], json.loads(request["arguments"])) == ("approval", "send_mail", {})
    for name in NAMES:
        mesh.restart_killed()
        mesh.kill(name)
    assert "mail" not in mesh.server.counts(since)
    handle.signal(request["signal"], True)
    assert handle.result(WAIT_S) == ANSWER
    assert mesh.server.counts(since) == Counter(CALLS)
    check_history(mesh, "approval")
