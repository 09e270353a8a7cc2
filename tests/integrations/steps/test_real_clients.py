"""Steps may use real clients and caches, as arguments and in closures. A restart between two uses stops nothing."""

import logging
import re
import sqlite3
from contextlib import ExitStack, closing, nullcontext
from functools import cached_property, lru_cache

import pytest
from tests.integrations.steps.completions import COMPLETION
from tests.marks import require
from tests.scripted_server import Response, ScriptedServer
from tests.simulation.replay.deploying import release

from actonce.testing import Harness

pytestmark = pytest.mark.slow

PRICES = {}


def httpx_client(stack):
    httpx = require("httpx")
    transport = httpx.MockTransport(lambda request: httpx.Response(200, headers={"Set-Cookie": "session=hush"}))
    return httpx.Client(transport=transport), lambda client: client.get("http://shop.example")


def requests_session(stack):
    server = stack.enter_context(ScriptedServer(lambda request: Response(headers={"Set-Cookie": "session=hush"})))
    session = stack.enter_context(require("requests").Session())
    session.trust_env = False
    return session, lambda session: session.get(server.url, timeout=30)


def openai_client(stack):
    httpx = require("httpx2")
    http = httpx.Client(transport=httpx.MockTransport(lambda request: httpx.Response(200, json=COMPLETION)))
    client = require("openai").OpenAI(api_key="hush", http_client=http)
    return client, lambda client: client.chat.completions.create(model="small", messages=[])


def langchain_model(stack):
    http = openai_client(stack)[0]._client
    model = require("langchain_openai").ChatOpenAI(model="small", api_key="hush", http_client=http)
    return model, lambda model: model.invoke("hello")


def sql_engine(stack):
    sql = require("sqlalchemy")
    engine = sql.create_engine("sqlite://", poolclass=sql.StaticPool, connect_args={"check_same_thread": False})
    stack.callback(engine.dispose)
    return engine, lambda engine: engine.connect().close()


def sql_session_and_statement(stack):
    sql = require("sqlalchemy")
    session = stack.enter_context(require("sqlalchemy.orm").Session(sql_engine(stack)[0]))
    table = sql.Table("orders", sql.MetaData(), sql.Column("id", sql.Integer))

    def use(parts):
        parts[1].create(parts[0].connection(), checkfirst=True)
        parts[0].execute(parts[2]).all()
        parts[0].commit()

    return [session, table, sql.select(table).where(table.c.id > 1)], use


def sqlite_connection(stack):
    connection = stack.enter_context(closing(sqlite3.connect(":memory:", check_same_thread=False)))
    return connection, lambda connection: connection.execute("select 1")


def jinja_environment(stack):
    jinja = require("jinja2")
    return jinja.Environment(loader=jinja.DictLoader({"mail": "Hi"})), lambda one: one.get_template("mail").render()


def logger(stack):
    return logging.LoggerAdapter(logging.getLogger("shop"), {}), lambda log: log.info("hello")


def ttl_cache(stack):
    return require("cachetools").TTLCache(9, 60), lambda cache: cache.setdefault("tea", 3)


def cached_function(stack):
    return lru_cache(str), lambda function: function(1)


def global_cache(stack):
    return PRICES, lambda prices: prices.setdefault("tea", 3)


class Crm:
    def __init__(self):
        self._http = None

    @cached_property
    def pattern(self):
        return re.compile("a")

    def find(self):
        self._http = self._http or httpx_client(None)[0]
        return self.pattern.match(self._http.get("http://crm.example").text)


def own_wrapper(stack):
    return Crm(), Crm.find


@pytest.mark.parametrize("way", ["argument", "closure"])
@pytest.mark.parametrize(
    "make",
    [
        httpx_client,
        requests_session,
        openai_client,
        langchain_model,
        sql_engine,
        sql_session_and_statement,
        sqlite_connection,
        jinja_environment,
        logger,
        ttl_cache,
        cached_function,
        global_cache,
        own_wrapper,
    ],
)
def test_a_client_is_used_before_and_after_a_restart(make, way, caplog):
    async def job(ctx, payload):
        client, use = make(stack)
        for name in ("before", "after"):
            if way == "argument":
                # A dict is data, so as an argument it is input, even if it is a cache.
                with ctx.may_differ() if client is PRICES else nullcontext():
                    await ctx.step(name, lambda given: bool(use(given)), client)
            else:
                await ctx.step(name, lambda: bool(use(client)))
            await ctx.sleep("1h")

    with ExitStack() as stack, Harness(release(job, retries=0)) as bot:
        task = bot.submit("job")
        PRICES.clear()
        bot.crash()
        task.result(within="3h")
    assert "if it is replayed" not in caplog.text
