"""The examples and the bots of `actonce init` work in both cells of a split. `tests/integrations` has the others."""

import itertools
import sys
from pathlib import Path

import pytest
from tests.marks import require
from tests.simulation.cells.chatting import Chats
from tests.simulation.simulator.examples import EXAMPLES, stand_ins  # noqa: F401

from actonce.cli import init
from actonce.core.cells import slot_of_submission
from actonce.core.values.payloads import pack_payload
from actonce.features.cells.directory import Directory
from actonce.model.cell_refusals import declared_refusals
from actonce.model.loading import load_agent
from actonce.sim.adopt import Adopted, work_of
from actonce.sim.cluster import simulate
from actonce.sim.locks import SimLockService
from actonce.tasks.readiness import Terms
from actonce.tasks.turns.terms import with_conversation

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("stand_ins")]

ASSISTANT = ["hello", "remind me stand-up: 0 9 * * mon", "reminders", "research herons storks", "forget me"]


class Example(Chats):
    def __init__(self, agent):
        super().__init__()
        self.agent = agent
        self.make_agent = Adopted(agent)

    def directory(self, client):
        return Directory(SimLockService(self.nats, client), self.agent.name)

    async def run(self, cell, kind, payload_of, number):
        """Give the cell a task of one of its own users, and return its outcome."""
        mesh = self.cells[cell]
        engine = mesh.live()[0]
        for user in (f"user{one}" for one in itertools.count()):
            key, packed = f"{user}-{number}", pack_payload("it", payload_of(user))
            terms = with_conversation(Terms(), self.agent, kind, packed)
            if slot_of_submission(f"{kind}/{key}", terms.conversation) in engine.ledger.slots.served:
                break
        outcomes = []
        engine.inbox.submit(kind, packed, key, lambda _: engine.inbox.result(f"{kind}/{key}", outcomes.append), terms)
        await mesh.sure(lambda: outcomes)
        return outcomes[0]


def run_in_cells(agent, work):
    """`work` has a kind, and a function from a user's name to a payload, for each task."""

    async def scenario():
        example = await Example(agent).begin("a", "d")
        await example.split()
        for cell, (number, (kind, payload_of)) in itertools.product(example.cells, enumerate(work)):
            done = await example.run(cell, kind, payload_of, number)
            assert done.ok, done.result
        if agent.schedules:
            await example.home.sure(lambda: example.posts)
        assert example.failures == []

    assert list(declared_refusals(agent, per_cell_limits=False)) == []
    assert work or agent.schedules
    simulate(scenario)


def declared_work(agent):
    def of_user(example):
        return lambda user: {key: user if key in ("chat", "room") else value for key, value in example.items()}

    return [(one.kind, of_user(one.payload(0))) for one in work_of(agent, {})]


@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*.py")), ids=lambda path: path.stem)
def test_an_example_works_in_cells(example):
    agent = load_agent(f"{example}:agent")
    if example.stem == "assistant_agent":
        run_in_cells(agent, [("chat", lambda user, text=text: {"user": user, "text": text}) for text in ASSISTANT])
    else:
        run_in_cells(agent, declared_work(agent))


def test_the_channel_example_works_in_cells(monkeypatch):
    require("actonce.channels.telegram")
    monkeypatch.setenv("TELEGRAM_TOKEN", "123456:token")
    agent = load_agent(f"{EXAMPLES / 'channels' / 'assistant.py'}:agent")
    run_in_cells(agent, declared_work(agent))


def test_the_bot_of_init_works_in_cells(tmp_path):
    (tmp_path / "first_bot.py").write_text(init.BOT)
    agent = load_agent(f"{tmp_path / 'first_bot.py'}:agent")
    run_in_cells(agent, [("reply", lambda user: {"chat": user, "text": "hello"})])


def test_the_bot_of_the_web_project_works_in_cells(monkeypatch):
    require("openai")
    monkeypatch.delenv("OPENAI_API_KEY", raising=False)
    monkeypatch.delenv("OPENAI_BASE_URL", raising=False)
    monkeypatch.syspath_prepend(Path(init.__file__).parent / "starter")
    messages = [{"role": "user", "content": "Remind me in 1 second to stretch"}]
    try:
        run_in_cells(load_agent("app.bot:agent"), [("reply", lambda user: {"chat": user, "messages": messages})])
    finally:
        for name in [name for name in sys.modules if name.partition(".")[0] == "app"]:
            del sys.modules[name]
