"""`actonce check --cells` against a real mesh, which uses all that a cell refuses."""

import json

import pytest
from tests.runtime.cli.deploys.shop import Shop

pytestmark = pytest.mark.slow

FIT = """
from actonce import Agent, Concurrency

agent = Agent("unfit")
agent.quota("llm", 60, "1m", tokens=1000)


@agent.task("chat", conversation=lambda user: user, concurrency=None)
async def chat(ctx, user):
    async with ctx.quota("llm", tokens=400):
        ctx.conversation.counter("turns").add(1)


@agent.every("1s")
async def job(ctx, slot):
    ctx.memory["ticked"] = True


agent.task("limited", concurrency=Concurrency(1, per_cell=True))(lambda ctx, payload: None)
"""
UNFIT = """
agent.quota("slow", 1, "1s")
agent.task("here", placement="local")(lambda ctx, payload: None)
agent.task("single", concurrency=1)(lambda ctx, payload: None)


@agent.task("writer")
async def writer(ctx, payload):
    ctx.memory.list("facts").append("herons")
    ctx.memory.counter("visits").add(1)


@agent.task("reader")
async def reader(ctx, payload):
    ctx.memory.get("ticked")
    await ctx.schedule("later", "limited", None, every="1h")
    await ctx.gather(await ctx.spawn("chat", "bob", cancel_with_parent=True))
    await ctx.gather(await ctx.spawn("limited", None, after=["writer/1"]))
"""


def start(shop, code):
    (shop.folder / "agent.py").write_text(code)
    for name in "ab":
        shop.start(
            name, "--preset=wan", f"--advertise=127.0.0.1:{shop.ports[name]}", *["--new"] * (name == "a"), join="ab"
        )
    shop.wait_for_route("/readyz")


def run(shop, task, payload=None):
    shop.submit(task, payload)
    shop.outcome(task)


def refused(shop, *options):
    done = shop.run("check", "agent.py:agent", "--json", *options)
    report = json.loads(done.stdout)
    assert (done.returncode, report["ok"]) == ((1, False) if report["refused"] else (0, True))
    assert report["unchecked"] == []
    assert all(row["cure"] for row in report["refused"])
    return [row["what"] for row in report["refused"]]


def test_all_that_a_cell_would_refuse_is_named_at_once(tmp_path):
    with Shop(tmp_path) as shop:
        start(shop, FIT + UNFIT)
        run(shop, "chat/1", "ada")
        shop.until("the job's write", lambda: shop.get("a", "/memory/ticked"))
        (shop.folder / "fit.py").write_text(FIT)
        done = shop.run("check", "fit.py:agent", "--cells=2")
        assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "refused in cells: 0")

        run(shop, "writer/1")
        run(shop, "reader/2")
        expected = [
            "'here' cannot have placement='local'",
            "all of the concurrency of 'single'",
            "slow/requests is limited to 1, so a cell with 1/4 of the slots gets none",
            "a schedule without a conversation stays in the home cell, and tasks of 'reader' use it",
            "tasks of 'reader' use it, such as reader/2 ('ticked')",
            "tasks of 'writer' use it, such as writer/1 ('facts')",
            "a call has asked for 400 of llm/tokens, and a cell's share would be 250",
            "have written 'facts' (by writer/1), 'visits' (by writer/1)",
            "tasks of 'limited' have after= with a task that may be in another cell",
        ]
        found = refused(shop, "--cells=3")
        assert len(found) == len(expected), found
        assert [part for part, what in zip(expected, found, strict=True) if part not in what] == [], found

        shop.kill()  # the replicas forget what they have seen
        start(shop, FIT + UNFIT)
        assert refused(shop, "--cells=3", "--per-cell-limits") == [found[0], *found[-2:]]
