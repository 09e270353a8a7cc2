"""The examples of `typed-answers.md`."""

import pytest
from tests.docs.examples import load
from tests.marks import require

pytestmark = pytest.mark.slow


@pytest.fixture
def guide(tmp_path, monkeypatch):
    require("openai")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OPENAI_API_KEY", "none")
    return load("typed-answers")


def test_its_own_test_passes(guide, run_agent, monkeypatch):
    guide["test_an_invoice_is_read"](run_agent, monkeypatch)


def test_the_chat_shows_only_the_answer(guide, run_agent):
    replies = iter(['{"value": "billing"}', "It is paid."])

    async def model(ctx, messages):
        assert [message["content"] for message in messages] == ["Is it paid?"]
        return {"content": next(replies)}

    guide["MODEL"]["client"] = model
    turn = run_agent(guide["agent"], strict=True).submit("reply", {"chat": "ada", "text": "Is it paid?"})
    assert (turn.result(), turn.events()) == ("It is paid.", [{"type": "message", "text": "It is paid."}])
