"""The rows of each listing are what its signature declares, with no key more or less."""

from typing import get_args, get_type_hints

import anyio
import msgspec
import pytest
from tests.runtime.client.serving import WAIT_S, InThread, make_agent

from actonce import Client, Context, Replica, SyncClient
from actonce.rows import MemoryName

pytestmark = pytest.mark.anyio


def agent_with_all_kinds_of_rows():
    agent = make_agent()

    async def charge():
        raise TimeoutError

    @agent.task("pay")
    async def pay(ctx, _):
        await ctx.effect("charge", charge)

    @agent.task("remind")
    async def remind(ctx, _):
        await ctx.schedule("daily", "echo", 1, every="1d")
        return await ctx.schedules()

    return agent


def check(rows, declared):
    """The conversion checks the types and the required keys, and drops the keys that are not declared."""
    assert rows
    assert {type(row) for row in rows} == {dict}
    assert msgspec.convert(rows, declared) == rows


@pytest.mark.parametrize("interface", [Replica, Client, SyncClient])
async def test_real_rows_have_their_declared_types(interface, tmp_path):
    agent = agent_with_all_kinds_of_rows()
    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await (await replica.submit("keep", b"\xff", attributes={"euros": 1.5})).result(WAIT_S)
        await (await replica.submit("chat", "hello", conversation="ada")).result(WAIT_S)
        in_handler = await (await replica.submit("remind", None)).result(WAIT_S)
        check(in_handler, get_args(get_type_hints(Context.schedules)["return"])[-1])
        for kind in ("ask", "fail", "pay"):
            await replica.submit(kind, 1)
        with anyio.fail_after(WAIT_S):
            while not (await replica.doubts() and await replica.dead_letters()):
                pass

        async with Client(replica.address) as client:
            with SyncClient(replica.address) as blocking:
                caller = {Replica: replica, Client: client, SyncClient: InThread(blocking)}[interface]

                async def listed(name, *args, **options):
                    rows = await getattr(caller, name)(*args, **options)
                    check(rows, get_type_hints(getattr(interface, name))["return"])
                    return rows

                assert any(row["waiting_for"] for row in await listed("tasks"))
                for name in ("dead_letters", "memory_names", "conversations", "schedules"):
                    await listed(name)
                for name in ("retry_tasks", "drop_tasks", "cancel_tasks"):
                    await listed(name, all=True, dry_run=True)
                await listed("resolve_doubts", await listed("doubts"), "skip")


@pytest.mark.parametrize("fault", [{"values": "1"}, {"undeclared": 1}])
def test_the_check_finds_a_wrong_row(fault):
    row = {"name": "a", "shape": "register", "values": 1, "conflicts": 0}
    check([row], list[MemoryName])
    with pytest.raises((AssertionError, msgspec.ValidationError)):
        check([row | fault], list[MemoryName])
