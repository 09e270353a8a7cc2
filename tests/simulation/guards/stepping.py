"""A mesh of voters that runs tasks of many steps, and counts its messages."""

from collections import Counter

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.guards.keepers import ASK_ALL_S
from actonce.mesh.wire.messages import decode

STEPS = 20


def stepper():
    agent = new_agent("kevin")

    async def nothing():
        pass

    @agent.task("work", guard="majority")
    async def work(ctx, steps):
        for number in range(steps):
            await ctx.step(f"step {number}", nothing)

    return agent


async def voters(names="abc"):
    lab = Lab(stepper(), names, roster=tuple(names))
    lab.wait_s = 10.0
    await lab.form()
    await lab.sure(lambda: all(engine.electorate.votes for engine in lab.live()))
    await lab.lapse(ASK_ALL_S)
    await seconds_of_work(lab, "first")
    return lab


async def seconds_of_work(lab, prefix, name="a"):
    """Run a task that this replica owns."""
    key = next(
        key for key in (f"{prefix}{n}" for n in range(99)) if lab.engine(name).claims.owns(f"work/{key}", "work")
    )
    began = lab.loop.time()
    assert await lab.outcome("work", STEPS, key, name) == (True, None)
    return lab.loop.time() - began


def count_messages(lab):
    """By sender and type, from now on."""
    sent = Counter()
    lab.network.inspect = lambda process, frame: sent.update([(process.name, type(decode(frame)).__name__)])
    return sent


def keeper_of_a(lab):
    peers = lab.engine("a").membership.peers
    return max(peers, key=lambda name: peers[name].kept)
