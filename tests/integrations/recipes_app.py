"""Runs an app with or without one of 0.5.0's hook recipes, and prints what became of its tasks as JSON.

    python -m tests.integrations.recipes_app django|sqlalchemy|sentry with|without FOLDER [POSTGRES]

It is a program of its own because Django and Sentry configure the whole process.
"""

import asyncio
import json
import logging
import sys
from pathlib import Path

from tests.docs.pages import blocks

from actonce import Agent, Replica, TaskFailed

agent = Agent("bot")
TASKS = 6
WAIT_S = 90


def use_recipe(word, **names):
    (code,) = (code for _, code in blocks(Path(__file__).with_name("released_recipes.md")) if word in code)
    names["agent"] = agent
    exec(code, names)
    return names


async def outcome(replica, kind, payload=None):
    try:
        return await (await replica.submit(kind, payload)).result(WAIT_S)
    except TaskFailed as error:
        return f"failed: {error}"


def drop_connections(socket):
    import psycopg

    with psycopg.connect(host=socket, user="postgres", autocommit=True) as admin:
        admin.execute(
            "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity "
            "WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )


def django_app(has_recipe, socket):
    import django
    from asgiref.sync import sync_to_async
    from django.conf import settings
    from django.db import connection, transaction

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": socket}
    settings.configure(DATABASES={"default": database})
    django.setup()
    if has_recipe:
        use_recipe("close_old_connections")

    def query(sql="SELECT 1"):
        with connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0]

    @agent.task("sync", retries=0)
    def sync(ctx, _):
        with transaction.atomic():
            return int(query("SELECT txid_current()") == ctx.step("query", query, "SELECT txid_current()"))

    @agent.task("thread", retries=0)
    async def thread(ctx, _):
        return await ctx.step("query", query)

    @agent.task("async", retries=0)
    async def on_loop(ctx, _):
        return await ctx.step("query", lambda: sync_to_async(query)())

    async def run(replica):
        kinds = ("sync", "thread", "async")
        assert [await outcome(replica, kind) for kind in kinds] == [1, 1, 1]
        drop_connections(socket)
        return {kind: [await outcome(replica, kind) for _ in range(TASKS)] for kind in kinds}

    return run


def sqlalchemy_app(has_recipe, socket):
    from sqlalchemy import create_engine, text
    from sqlalchemy.orm import scoped_session, sessionmaker

    engine = create_engine(f"postgresql+psycopg://postgres@/postgres?host={socket}", pool_pre_ping=True)
    session = (
        use_recipe("sqlalchemy", engine=engine)["session"].get if has_recipe else scoped_session(sessionmaker(engine))
    )
    with engine.begin() as connection:
        connection.execute(text("DROP TABLE IF EXISTS orders"))
        connection.execute(text("CREATE TABLE orders (id int UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (id >= 0))"))

    def insert(number):
        session().execute(text("INSERT INTO orders VALUES (:id)"), {"id": number})
        if not has_recipe:
            session().commit()
        return number

    @agent.task("order", retries=0)
    def order(ctx, number):
        return ctx.step("insert", insert, number)

    async def run(replica):
        found = {"first": await outcome(replica, "order", 0), "twice": await outcome(replica, "order", 0)}
        found["invalid"] = await outcome(replica, "order", -1)
        drop_connections(socket)
        found["later"] = [await outcome(replica, "order", number) for number in range(1, TASKS)]
        with engine.connect() as connection:
            return found | {"rows": list(connection.scalars(text("SELECT id FROM orders ORDER BY id")))}

    return run


def sentry_app(has_recipe):
    import sentry_sdk
    from sentry_sdk.integrations.logging import LoggingIntegration
    from sentry_sdk.transport import Transport

    events = []

    class Local(Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                events.append([event["exception"]["values"][-1]["value"], event.get("user", {}).get("id")])

    from_logs = [LoggingIntegration(event_level=logging.ERROR)]
    sentry_sdk.init("http://key@127.0.0.1/1", transport=Local, integrations=from_logs, auto_enabling_integrations=False)
    sentry_sdk.add_breadcrumb(message="started")
    if has_recipe:
        use_recipe("sentry_sdk")
    all_named = asyncio.Barrier(4)

    def fail(user):
        raise ValueError(user)

    @agent.task("async", retries=0)
    async def on_loop(ctx, user):
        sentry_sdk.set_user({"id": user})
        await all_named.wait()
        await ctx.step("fail", fail, user)

    @agent.task("sync", retries=0)
    def sync(ctx, user):
        sentry_sdk.set_user({"id": user})
        ctx.from_thread(all_named.wait)
        ctx.step("fail", fail, user)

    async def run(replica):
        users = {"ada": "async", "bob": "async", "eve": "sync", "kim": "sync"}
        await asyncio.gather(*(outcome(replica, kind, user) for user, kind in users.items()))
        return events

    return run


async def main(run, folder):
    async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica:
        found = await run(replica)
    print(json.dumps(found))


if __name__ == "__main__":
    app, recipe, folder, *socket = sys.argv[1:]
    asyncio.run(main(globals()[f"{app}_app"](recipe == "with", *socket), folder))
