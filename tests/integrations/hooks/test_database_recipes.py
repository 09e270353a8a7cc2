"""The manual's recipes for SQLAlchemy and Django, on three replicas that share one PostgreSQL with default limits."""

import asyncio
import contextlib
import os
import socket
import tempfile

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS, blocks
from tests.integrations.postgres import postgres, restart
from tests.marks import others_soak, require
from tests.processes import WAIT_S, Replicas
from tests.release.program import CURRENT

from actonce import Client, Context, TaskFailed

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

CHATS = 200
RECIPES = {"sqlalchemy": 15, "async": 15, "django": 10}
"""Recipe -> the most connections that it opens on one replica."""
BLOCKED = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
HELD = """
    SELECT state, query FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
    AND (state <> 'idle' OR application_name = 'django')
"""
"""A connection that waits in SQLAlchemy's pool is idle. Django has no pool."""


def connect(database):
    import psycopg

    return psycopg.connect(host=database, user="postgres")


def query(database, sql):
    with connect(database) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else None


@pytest.fixture(scope="module")
def server():
    for module in ("psycopg", "sqlalchemy", "greenlet", "django"):
        require(module)
    with postgres() as folder:
        assert query(folder, "SHOW max_connections") == [("100",)]
        query(folder, "CREATE TABLE orders (item text UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (item <> ''))")
        yield folder


@pytest.fixture
def database(server):
    query(server, "DELETE FROM orders")
    return server


@pytest.fixture(scope="module")
def replicas(server, tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")
    (folder / "bot.py").write_text("from tests.integrations.hooks.recipes_bot import agent\n")
    path = os.pathsep.join([*CURRENT.roots.values(), str(CURRENT.source)])
    with Replicas(folder, POSTGRES=server, PYTHONPATH=path) as replicas:
        for name in "abc":
            replicas.start(name)
        yield replicas


@pytest.fixture
def addresses(replicas):
    return list(replicas.addresses.values())


async def error_of(client, kind, payload):
    with pytest.raises(TaskFailed) as failed:
        await (await client.submit(kind, payload)).result(WAIT_S)
    return str(failed.value)


@contextlib.contextmanager
def model_socket():
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, socket.socket(socket.AF_UNIX) as model:
        model.bind(f"{folder}/model")
        model.listen(CHATS)
        model.settimeout(WAIT_S)
        yield model


@pytest.mark.parametrize("recipe", others_soak(RECIPES, but=["sqlalchemy"]))
async def test_200_chats_hold_no_connection_at_their_model_and_outlast_a_restart(recipe, database, replicas, addresses):
    def until_rows(sql, rows):
        replicas.processes["a"].until(f"{rows} from {sql}", lambda: query(database, sql) == rows, WAIT_S)

    kinds = ["in_step", "in_handler", "in_tool"] * 2 + ["in_sync_handler"]
    if recipe != "async":
        kinds += ["in_sync_tool"] * 2
    async with Client(addresses) as client:
        with model_socket() as model, contextlib.ExitStack() as calls:
            message = {"recipe": recipe, "model": model.getsockname()}
            with connect(database) as locker:  # so that all chats want a connection at the same time
                locker.execute("LOCK TABLE orders")
                turns = await asyncio.gather(
                    *(client.submit(kinds[n % len(kinds)], message | {"chat": f"{recipe} {n}"}) for n in range(CHATS))
                )
                until_rows(BLOCKED, [(len(addresses) * RECIPES[recipe],)])

            for _ in range(CHATS):
                calls.enter_context(model.accept()[0])
            until_rows(HELD, [])
            assert query(database, "SELECT count(*) FROM orders") == [(CHATS,)]
            restart(database)

        for turn in turns:
            await turn.result(WAIT_S)
    assert query(database, "SELECT count(*) FROM orders") == [(2 * CHATS,)]


@pytest.mark.parametrize("recipe", RECIPES)
async def test_a_step_commits_all_of_its_writes_or_fails(recipe, database, addresses):
    async with Client(addresses) as client:
        assert "check constraint" in await error_of(client, "add_all", {"recipe": recipe, "items": ["mat", ""]})
        at_commit = await error_of(client, "add_all", {"recipe": recipe, "items": ["mat", "mat"]})
        assert "unique constraint" in at_commit
        await (await client.submit("add_all", {"recipe": recipe, "items": ["lamp", "tea"]})).result(WAIT_S)
    assert query(database, "SELECT item FROM orders ORDER BY item") == [("lamp",), ("tea",)]


@pytest.mark.parametrize(
    ("recipe", "misuse", "cure"),
    [
        ("sqlalchemy", "undecorated", "in a short function with @transaction"),
        ("sqlalchemy", "on_the_loop", "call it with ctx.step"),
        ("sqlalchemy", "async_def", "into a plain def"),
        ("sqlalchemy", "with_ctx", "without ctx"),
        ("sqlalchemy", "around_a_step", "call add before or after"),
        ("async", "async_def", "into a plain def"),
        ("django", "undecorated", "in a short function with @database"),
        ("django", "on_the_loop", "use a thread or sync_to_async"),
        ("django", "with_ctx", "without ctx"),
        ("django", "around_a_step", "call add before or after"),
    ],
)
async def test_a_misuse_fails_with_its_cure(recipe, misuse, cure, database, addresses):
    async with Client(addresses) as client:
        assert cure in await error_of(client, misuse, recipe)
    assert query(database, "SELECT item FROM orders") == []


def test_the_guides_order_is_written_once_in_a_strict_harness(run_agent, tmp_path, monkeypatch):
    require("sqlalchemy")
    from sqlalchemy import Column, Integer, String, create_engine, select
    from sqlalchemy.orm import declarative_base

    class Order(declarative_base()):
        __tablename__ = "orders"
        id = Column(Integer, primary_key=True)
        item = Column(String)

    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    Order.metadata.create_all(engine)
    guide = {"agent": new_agent("shop"), "engine": engine, "Order": Order, "Context": Context}
    monkeypatch.syspath_prepend(DOCS.parent / "examples" / "integrations" / "hooks")
    (code,) = (code for _, code in blocks(DOCS / "howto" / "hooks.md") if "@transaction" in code)
    exec(code, guide)

    bot = run_agent(guide["agent"], strict=True)
    bot.crash(at="after step add")
    bot.submit("order", "lamp").result()
    with engine.connect() as connection:
        assert connection.scalars(select(Order.item)).all() == ["lamp"]
    engine.dispose()
