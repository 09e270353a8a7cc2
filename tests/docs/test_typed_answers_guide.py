"""The examples of typed answers in `guide/tools.md` and `howto/models.md`."""

import pytest
from tests.docs.examples import load
from tests.marks import require

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    require("openai")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OPENAI_API_KEY", "none")


def test_a_fake_model_answers_in_json(run_agent):
    async def model(ctx, messages):
        return {"content": '{"cents": 1250, "due": "2030-05-01"}'}

    guide = load("guide/tools")
    guide["read"].__globals__["client"] = model
    assert run_agent(guide["agent"], strict=True).submit("read", "Please pay.").result().cents == 1250


def test_the_chat_shows_only_the_answer(run_agent):
    guide = load("models", without=["from mcp import"])
    replies = iter(['{"value": "billing"}', "It is paid."])

    async def model(ctx, messages):
        assert [message["content"] for message in messages] == ["Is it paid?"]
        return {"content": next(replies)}

    guide["MODEL"]["client"] = model
    turn = run_agent(guide["agent"], strict=True).submit("reply", {"chat": "ada", "text": "Is it paid?"})
    assert (turn.result(), turn.events()) == ("It is paid.", [{"type": "message", "text": "It is paid."}])
