"""Calls real libraries in strict tests, and prints the messages.

Run it as `python -m tests.integrations.detector.detector_app FOLDER`.

FOLDER holds the socket of a PostgreSQL server. Sentry and OpenTelemetry are on, and send to a local server.
"""

import json
import logging
import sys

import django
import httpx
import openai
import psycopg
import requests
import sentry_sdk
import sqlalchemy
from django.conf import settings
from django.db import connection, models
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from sqlalchemy.ext.asyncio import create_async_engine
from tests.scripted_server import Response, ScriptedServer

from actonce import Agent
from actonce.testing import Harness

FOLDER = sys.argv[1]
DATABASE = f"host={FOLDER} user=postgres"
ENGINE = f"postgresql+psycopg://postgres@/postgres?host={FOLDER}"
seen = set()


def answer(request):
    seen.add(request.path)
    body = b"" if "traces" in request.path else b'{"choices": []}'
    return Response(200, {"content-type": "application/json", "content-length": len(body)}, body)


server = ScriptedServer(answer, concurrent=True, keep_alive=True)
server.start()
URL = server.url

settings.configure(
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "HOST": FOLDER, "USER": "postgres", "NAME": "postgres"}
    }
)
django.setup()
sentry_sdk.init(dsn=f"http://key@{server.address}/1", traces_sample_rate=1.0)
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(f"{URL}/v1/traces")))
tracer = trace.get_tracer("shop", tracer_provider=provider)


class Order(models.Model):
    class Meta:
        app_label = "shop"


with connection.schema_editor() as editor:
    editor.create_model(Order)

web = httpx.Client()
session = requests.Session()
model = openai.OpenAI(base_url=URL, api_key="none")
database = psycopg.connect(DATABASE, autocommit=True)
engine = sqlalchemy.create_engine(ENGINE)
CHAT = {"model": "any", "messages": []}


def select(engine):
    with engine.connect() as opened:
        opened.execute(sqlalchemy.text("select 1"))


SYNC = {
    "httpx": lambda: httpx.get(URL),
    "httpx, pooled": lambda: web.get(URL),
    "requests": lambda: requests.get(URL, timeout=60),
    "requests, pooled": lambda: session.get(URL, timeout=60),
    "openai": lambda: model.chat.completions.create(**CHAT),
    "psycopg": lambda: database.execute("select 1"),
    "sqlalchemy": lambda: select(engine),
    "django": lambda: Order.objects.count(),
}


async def async_clients():
    """They belong to the event loop of one test."""
    web = httpx.AsyncClient()
    model = openai.AsyncOpenAI(base_url=URL, api_key="none")
    database = await psycopg.AsyncConnection.connect(DATABASE, autocommit=True)
    engine = create_async_engine(ENGINE)

    async def select():
        async with engine.connect() as opened:
            await opened.execute(sqlalchemy.text("select 1"))

    return {
        "httpx, async": lambda: web.get(URL),
        "openai, async": lambda: model.chat.completions.create(**CHAT),
        "psycopg, async": lambda: database.execute("select 1"),
        "sqlalchemy, async": select,
        "django, async": Order.objects.acount,
    }


# Each handler makes its call in a step first, which opens the connection.


def in_sync_handler(ctx, name, is_wrong):
    ctx.step("call", lambda: SYNC[name]() is None)
    if is_wrong:
        SYNC[name]()


async def in_async_handler(ctx, name, is_wrong):
    await ctx.step("call", lambda: SYNC[name]() is None)
    if is_wrong:
        SYNC[name]()


async def awaited(ctx, name, is_wrong):
    call = (await async_clients())[name]

    async def in_step():
        await call()

    await ctx.step("call", in_step)
    if is_wrong:
        await call()


@tracer.start_as_current_span("traced")
async def traced(ctx, name, is_wrong):
    logging.getLogger("shop").error("Sentry gets this")
    sentry_sdk.capture_exception(ValueError("and this"))
    with tracer.start_as_current_span("inner"), sentry_sdk.new_scope() as scope:
        scope.set_tag("shop", "tea")
        await in_async_handler(ctx, name, is_wrong)
    sentry_sdk.flush(60)


def messages(function, name, is_wrong):
    async def job(ctx, payload):
        await function(ctx, name, is_wrong)

    agent = Agent("shop")
    is_sync = function is in_sync_handler
    agent.task("job", retries=0)((lambda ctx, payload: function(ctx, name, is_wrong)) if is_sync else job)
    try:
        with Harness(agent, strict=True, timeout=120) as bot:
            bot.submit("job").result()
    except AssertionError as error:
        return str(error).splitlines()
    return []


CASES = [
    *((in_sync_handler, name) for name in SYNC),
    *((in_async_handler, name) for name in SYNC if name != "django"),  # Django refuses that
    *((awaited, f"{name}, async") for name in ("httpx", "openai", "psycopg", "sqlalchemy", "django")),
    (traced, "requests"),
]
found = {f"{one.__name__}: {name}": [messages(one, name, False), messages(one, name, True)] for one, name in CASES}
print(json.dumps({"found": found, "seen": sorted(seen)}))
