"""The chat example, on a real replica and under `actonce simulate`."""

import json
from pathlib import Path

import pytest

from actonce import Client, Replica
from actonce.model.loading import load_agent
from actonce.sim.batch import Order, scenario
from actonce.sim.run import run_seed

pytestmark = pytest.mark.slow
TARGET = f"{Path(__file__).resolve().parents[3] / 'runtime' / 'examples' / 'chat_agent.py'}:agent"
WAIT_S = 60


@pytest.mark.anyio
async def test_it_asks_once_and_takes_the_answer_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def start():
        return Replica(load_agent(TARGET), name="a", data="data", listen="127.0.0.1:0", new=True)

    async with start() as replica:
        await replica.submit("chat", {"chat": "ada", "text": "hello"})
        asking = await replica.submit("chat", {"chat": "ada", "text": "forget"})
        while not (await replica.explain(asking.id))["waiting_for"]:
            pass
    async with start() as replica, Client([replica.address]) as client:
        await client.submit("chat", {"chat": "other", "text": "yes"}, conversation="ada")
        assert await replica.handle(asking.id).result(WAIT_S) == "Forgotten."
        assert (await replica.conversation("chat", "ada"))["memory"] == {}
    texts = [json.loads(line)["body"]["text"] for line in (tmp_path / "replies.jsonl").read_text().splitlines()]
    assert texts == ["You said 'hello'. Nice to meet you.", "Forget this chat? (yes/no)", "Forgotten."]


@pytest.mark.parametrize("text", ["hello", "forget"])
def test_it_simulates(text):
    made, agent, _ = scenario(Order(TARGET, seconds=6.0, tasks=8, payloads={"chat": {"chat": "ada", "text": text}}))
    outcome = run_seed(1, made, agent)
    assert (outcome.violations, outcome.errors) == ([], {})
    assert outcome.sometimes["turns"] >= 5
