"""A simulated mesh with some of everything in it, for the targets that need a live replica."""

from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab

from actonce.core.settings import LAN

SIGNING_SECRET = "c2lnbmluZw"
SCHEMES = ("github", "slack", "stripe", "standard", "telegram")
SETTINGS = replace(LAN, compact_after_entries=16, archive_after_s=0.1)


def make_agent():
    agent = new_agent("fuzz")

    @agent.task("echo")
    async def echo(ctx, payload):
        return payload

    @agent.task("chat", retries=0)
    async def chat(ctx, payload):
        await ctx.emit("thinking")
        await ctx.step("think", think)
        return await ctx.wait_for("go")

    async def think():
        return "thought"

    agent.chat("chat", manage=True)
    agent.chat("echo")
    agent.webhook("events", kind="echo")
    agent.webhook("plain", kind="echo", id_field=["event.id", "tags.0"], headers="X-Kind")
    agent.webhook("named", kind="echo", id_header="X-Id")
    for scheme in SCHEMES:
        agent.webhook(scheme, kind="echo", signature=scheme, secret=SIGNING_SECRET)
    return agent


async def start_mesh(names, *, follower="", inspect=None):
    """Replicas with finished, archived and waiting tasks, and a blob. `inspect` sees every frame."""
    lab = Lab(make_agent(), names + follower, SETTINGS)
    if inspect is not None:
        lab.network.inspect = inspect
    lab.names = names
    if follower:
        lab.nodes[follower].follow = True
    await lab.form()
    for number in range(8):
        lab.submit(names[0], "echo", {"number": number}, str(number))
    lab.submit(names[0], "echo", "large " * 3_000, "large")
    lab.submit(names[0], "chat", "hello", "open", conversation="c")
    await lab.sure(lambda: not lab.engine(names[0]).ledger.archive.is_empty)
    if follower:
        lab.start(follower)
        await lab.sure(lab.converged)
    return lab
