"""What recorded reads of shared memory leave on the disks: one copy of a text, and nothing that was removed."""

import random

import pytest
from tests.agents import new_agent
from tests.marks import others_soak
from tests.runtime.harness import run
from tests.simulation.erasure.erasing import MARKER, Assistant

from actonce.core.settings import EAGER_ARCHIVE
from actonce.facade.commands import Commands

TEXT_BYTES = 200_000
TASK_BYTES_MAX = 4000
TYPES = others_soak(["register", "list", "map", "set", "text"], but=["list", "text"])


async def count(value):
    return len(str(value))


async def write(ctx, order):
    """The payload is reversed, so only memory and its copies hold the marker."""
    memory = ctx.conversation if order.get("is_private") else ctx.memory
    value = order["reversed"][::-1] + random.Random(1).randbytes(order["padding"] // 2).hex()
    match order["type"]:
        case "register":
            memory["name"] = value
        case "list":
            memory.list("name").append(value)
        case "map":
            memory.map("name")["field"] = value
        case "set":
            memory.set("name").add(value[:100])
        case "text":
            memory.text("name").set(value)


async def read(ctx, order):
    memory = ctx.conversation if order.get("is_private") else ctx.memory
    readers = {
        "register": lambda: memory.get("name"),
        "list": lambda: list(memory.list("name")),
        "map": lambda: memory.map("name").get("field"),
        "set": lambda: list(memory.set("name")),
        "text": lambda: str(memory.text("name")),
    }
    size = await ctx.step("count", count, readers[order["type"]]())
    if order.get("waits"):
        await ctx.wait_for("go")
    return size


class Readers(Assistant):
    def _agent(self, world, feed):
        agent = new_agent("readers")
        agent.task("write")(write)
        agent.task("read")(read)

        @agent.task("chat", conversation=lambda message: message["chat"])
        async def chat(ctx, order):
            return await (write if "reversed" in order else read)(ctx, order)

        return agent

    async def remove(self):
        replies = []
        Commands(self.engine("a")).edit_memory("name", {"remove": True}, replies.append)
        await self.sure(lambda: replies == ["forgotten"])

    async def purge(self):
        """Erase Ada's chat. That also rewrites the journal, and deletes all blobs that nothing refers to."""
        await self.lapse(3)
        await self.erase()
        await self.sure(lambda: self.status()["pending"] == [])

    def stored_bytes(self):
        disk = self.nodes["a"].disk
        rows = [*disk.rows, *disk.archive.rows()]
        return sum(len(row.data) for row in rows) + sum(map(len, disk.blobs.files.values()))


def order_for(kind, padding):
    return {"type": kind, "reversed": MARKER[::-1], "padding": padding}


@pytest.mark.parametrize("padding", others_soak([0, 100_000], but=[0]))
@pytest.mark.parametrize("kind", TYPES)
@pytest.mark.parametrize("is_private", [True, False])
def test_an_erased_users_text_is_in_no_recorded_read(kind, padding, is_private):
    async def scenario():
        lab = Readers("a", settings=EAGER_ARCHIVE)
        await lab.form()
        await lab.ask("a", 1, "", is_private=is_private, **order_for(kind, padding))
        assert await lab.ask("a", 2, "", is_private=is_private, type=kind) >= len(MARKER)
        await lab.say("a", 3, "", is_private=is_private, type=kind, waits=True)
        await lab.lapse(1)
        assert lab.holders() == ["a"]
        if not is_private:
            await lab.remove()
        await lab.purge()
        assert lab.holders() == []

    run(scenario)


@pytest.mark.parametrize("padding", others_soak([0, 100_000], but=[0]))
@pytest.mark.parametrize("kind", TYPES)
def test_a_removed_name_is_in_no_read_of_a_finished_task(kind, padding):
    async def scenario():
        lab = Readers("a", settings=EAGER_ARCHIVE)
        await lab.form()
        await lab.ask("a", 1, "", **order_for(kind, padding))  # a writer's own record names a set's members
        _, size = await lab.outcome("read", {"type": kind})
        assert size >= len(MARKER)
        assert lab.holders() == ["a"]
        await lab.remove()
        await lab.purge()
        assert lab.holders() == []

    run(scenario)


@pytest.mark.parametrize("tasks", [20, pytest.param(1000, marks=pytest.mark.soak)])
def test_tasks_that_read_one_text_store_it_once(tasks):
    async def scenario():
        lab = Readers("a")
        await lab.form()
        await lab.outcome("write", order_for("text", TEXT_BYTES))
        before = lab.stored_bytes()
        for number in range(tasks):
            lab.put("read", {"type": "text", "waits": True}, str(number))
            await lab.lapse(0.05)
        await lab.lapse(1)
        added = lab.stored_bytes() - before
        for number in range(tasks):
            lab.signal("a", f"read/{number}", "go", None)
        assert await lab.quiet()
        assert all(lab.engine("a").ledger.task(f"read/{number}").done.ok for number in range(tasks))
        return added

    assert run(scenario) < TEXT_BYTES + tasks * TASK_BYTES_MAX
