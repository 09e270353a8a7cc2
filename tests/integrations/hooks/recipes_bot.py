"""A shop on each database recipe of the manual. A payload names its recipe.

POSTGRES is the folder of the database's socket. The model is a Unix socket, which answers by hanging up.
"""

import asyncio
import os
import socket

import django
from django.conf import settings
from django.db import models
from django.db.transaction import atomic
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

from actonce import Agent
from examples.integrations.hooks import django_hooks, sqlalchemy_hooks

POSTGRES = os.environ["POSTGRES"]
URL = f"postgresql+psycopg://postgres@/postgres?host={POSTGRES}"
INSERT = text("INSERT INTO orders (item) VALUES (:item)")

django_database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": POSTGRES}
settings.configure(DATABASES={"default": django_database | {"OPTIONS": {"application_name": "django"}}})
django.setup()

agent = Agent("shop")
sqlalchemy_hooks.install(
    agent, create_engine(URL, pool_pre_ping=True), async_engine=create_async_engine(URL, pool_pre_ping=True)
)
django_hooks.install(agent)
session = sqlalchemy_hooks.session


class Order(models.Model):
    item = models.TextField(primary_key=True)

    class Meta:
        app_label = "shop"
        db_table = "orders"


def with_sqlalchemy(item):
    session.get().execute(INSERT, {"item": item})


def with_django(item):
    Order.objects.create(item=item)


INSERTS = {"sqlalchemy": with_sqlalchemy, "async": with_sqlalchemy, "django": with_django}
DECORATORS = {
    "sqlalchemy": sqlalchemy_hooks.transaction,
    "async": sqlalchemy_hooks.async_transaction,
    "django": lambda function: django_hooks.database(atomic(function)),
}
ADD = {name: DECORATORS[name](insert) for name, insert in INSERTS.items()}


async def add_on_the_loop(name, item):
    if name == "django":
        await Order.objects.acreate(item=item)
    elif name == "async":
        await ADD[name](item)
    else:
        await asyncio.to_thread(ADD[name], item)


def ask_blocking(model):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(model)
        line.recv(1)


async def ask(model):
    reader, writer = await asyncio.open_unix_connection(model)
    await reader.read()
    writer.close()


async def add_and_ask(name, item, model):
    await add_on_the_loop(name, item)
    await ask(model)


def add_and_ask_blocking(name, item, model):
    ADD[name](item)
    ask_blocking(model)


def chat(kind):
    agent.chat(kind)
    return agent.task(kind, conversation=lambda message: message["chat"], retries=0, timeout=300)


@chat("in_step")
async def in_step(ctx, message):
    await ctx.step("add", ADD[message["recipe"]], message["chat"])
    await ctx.step("model", ask, message["model"])
    await ctx.step("confirm", ADD[message["recipe"]], f"{message['chat']} confirmed")


@chat("in_handler")
async def in_handler(ctx, message):
    await add_on_the_loop(message["recipe"], message["chat"])
    await ctx.step("model", ask, message["model"])
    await add_on_the_loop(message["recipe"], f"{message['chat']} confirmed")


@chat("in_tool")
async def in_tool(ctx, message):
    await ctx.step("tool", add_and_ask, message["recipe"], message["chat"], message["model"])
    await ctx.step("confirm", add_on_the_loop, message["recipe"], f"{message['chat']} confirmed")


@chat("in_sync_tool")
async def in_sync_tool(ctx, message):
    await ctx.step("tool", add_and_ask_blocking, message["recipe"], message["chat"], message["model"])
    await ctx.step("confirm", ADD[message["recipe"]], f"{message['chat']} confirmed")


@chat("in_sync_handler")
def in_sync_handler(ctx, message):
    ctx.step("add", ADD[message["recipe"]], message["chat"])
    ctx.step("model", ask_blocking, message["model"])
    ctx.step("confirm", ADD[message["recipe"]], f"{message['chat']} confirmed")


@agent.task("add_all", retries=0)
async def add_all(ctx, order):
    name = order["recipe"]
    add = ADD["sqlalchemy" if name == "async" else name]  # it joins the caller's transaction

    def add_each(items):
        for item in items:
            add(item)

    await ctx.step("add", DECORATORS[name](add_each), order["items"])


@agent.task("undecorated")
async def undecorated(ctx, name):
    await ctx.step("add", INSERTS[name], "misused")


@agent.task("on_the_loop", retries=0)
async def on_the_loop(ctx, name):
    ADD[name]("misused")


@agent.task("async_def")
async def async_def(ctx, name):
    await ctx.step("add", DECORATORS[name](asyncio.sleep), 0)


@agent.task("with_ctx")
def with_ctx(ctx, name):
    DECORATORS[name](lambda ctx: ctx.wait_for("approval"))(ctx)


@agent.task("around_a_step")
def around_a_step(ctx, name):
    DECORATORS[name](lambda: ctx.step("add", ADD[name], "misused"))()
