"""The gate is checked after all else that precedes a send."""

from tests.agents import new_agent

from actonce import CallableSink
from actonce.model.run import Gate
from actonce.testing import Harness


def test_a_post_waits_if_the_gate_closes_while_the_engine_is_told_of_it(monkeypatch):
    events = []
    enter = Gate.enter
    is_open = Gate.is_open

    def enter_and_freeze(gate, effect, run):
        enter(gate, effect, run)
        if not events:
            events.append("frozen")

    def is_open_unless_just_frozen(gate, run):
        if events == ["frozen"]:
            events.append("refused")
            return False
        return is_open(gate, run)

    async def send(body, key):
        events.append("sent")

    monkeypatch.setattr(Gate, "enter", enter_and_freeze)
    monkeypatch.setattr(Gate, "is_open", is_open_unless_just_frozen)
    sinks = {"room": CallableSink(send)}
    agent = new_agent("bot", sinks=sinks)

    @agent.task("reply")
    async def reply(ctx, payload):
        await ctx.post("room", "hello")

    with Harness(agent, sinks=sinks) as bot:
        assert bot.submit("reply").state == "done"
    assert events == ["frozen", "refused", "sent"]
