"""The objects of real libraries as the arguments of steps and in their errors, with a rerun after the step."""

import subprocess
import sys
from decimal import Decimal

import pytest
from tests.integrations.steps.completions import COMPLETION
from tests.marks import require
from tests.release.program import CURRENT
from tests.scripted_server import Response, ScriptedServer
from tests.simulation.replay.deploying import release

from actonce import TaskFailed
from actonce.features.steps.errors import pack_error
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def seen_by_each_run(work):
    """The results of `work(ctx)` in the first run and in a rerun. Nothing in it may be an obstacle."""
    seen = []

    async def job(ctx, payload):
        seen.append(await work(ctx))
        await ctx.sleep(1)

    with Harness(release(job), strict=True) as bot:
        bot.submit("job").result(within="1m")
    return seen


def test_attrs():
    attrs = require("attrs")

    @attrs.frozen
    class Line:
        cents: Decimal = attrs.field(converter=lambda euros: euros * 100)

    @attrs.define
    class Quote:
        lines: list = attrs.Factory(list)
        _total: int = 0

    async def fill(quote):
        quote.lines.append(Line(Decimal(2)))
        quote._total += 200

    async def work(ctx):
        quote = Quote()
        await ctx.step("fill", fill, quote)
        return quote

    assert seen_by_each_run(work) == [Quote([Line(Decimal(2))], 200)] * 2


def test_sqlalchemy_commits_a_row_and_runs_a_statement():
    sql = require("sqlalchemy")
    orm = require("sqlalchemy.orm")

    class Base(orm.MappedAsDataclass, orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        cents: orm.Mapped[int]

    engine = sql.create_engine("sqlite://", poolclass=sql.StaticPool, connect_args={"check_same_thread": False})
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add(Order(1, 500))

    async def discount(session, order, statement, log):
        order.cents -= 100
        session.commit()
        log.append(session.scalars(statement).one())

    async def work(ctx):
        with orm.Session(engine) as session:
            order = session.get(Order, 1)  # replay: ok
            log = []
            statement = sql.select(Order.cents).where(Order.id == 1)
            with ctx.may_differ():  # the row is a dataclass, and the replay reads its new price
                await ctx.step("discount", discount, session, order, statement, log)  # replay: ok
            return order.cents, log  # replay: ok

    assert seen_by_each_run(work) == [(400, [400])] * 2
    engine.dispose()


def test_a_row_of_sqlalchemy_is_known_by_its_primary_key():
    sql = require("sqlalchemy")
    orm = require("sqlalchemy.orm")

    class Base(orm.DeclarativeBase):
        pass

    class Order(Base):
        __tablename__ = "orders"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    engine = sql.create_engine("sqlite://", poolclass=sql.StaticPool, connect_args={"check_same_thread": False})
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add_all([Order(id=1), Order(id=2)])
    wanted = [1]

    async def read_id(order):
        return order.id

    async def job(ctx, _):
        with orm.Session(engine) as session:
            number = await ctx.step("read", read_id, session.get(Order, wanted[0]))
        await ctx.sleep("1h")
        return number

    with Harness(release(job)) as bot:
        assert bot.submit("job").result(within="2h") == 1
        task = bot.submit("job")
        wanted[0] = 2
        with pytest.raises(TaskFailed, match="StepsChanged"):
            task.result(within="2h")
    engine.dispose()


DJANGO = """
import django
from django.conf import settings

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()

from django.db import connection, models
from actonce import Agent
from actonce.testing import Harness

class Order(models.Model):
    cents = models.IntegerField()

    class Meta:
        app_label = "shop"

with connection.schema_editor() as editor:
    editor.create_model(Order)
Order.objects.create(cents=500)
agent = Agent("shop")

def discount(order, orders):
    order.cents = models.F("cents") - 100
    order.save()
    order.refresh_from_db()
    return len(orders)

@agent.task("job", retries=0)
def job(ctx, payload):
    order = Order.objects.get()  # replay: ok
    count = ctx.step("discount", discount, order, Order.objects.filter(cents__gt=1))  # replay: ok
    ctx.step("count", len, Order.objects.all())
    ctx.sleep(1)
    return [order.cents, count]

with Harness(agent, strict=True) as bot:
    print(bot.submit("job").result(within="1m"))
"""


def test_django_saves_a_row_and_evaluates_a_query_set(tmp_path):
    """In a process of its own, since Django's settings are global."""
    require("django")
    (tmp_path / "shop.py").write_text(DJANGO)
    printed = subprocess.check_output([sys.executable, "shop.py"], cwd=tmp_path, env=CURRENT.environment(), text=True)
    assert printed.strip() == "[400, 1]"


def test_an_error_of_requests_keeps_its_response_without_credentials():
    requests = require("requests")
    stored = []
    refused = []

    def refuse(request):
        refused.append(request)
        return Response(429, {"Retry-After": "7", "Set-Cookie": "session=hush"}, b'{"error": "slow down"}')

    def fetch(session):
        session.get(f"{url}?key=hush", headers={"Authorization": "Bearer hush"}, timeout=30).raise_for_status()

    async def work(ctx):
        try:
            with requests.Session() as session:
                session.trust_env = False
                await ctx.step("fetch", fetch, session)
        except requests.HTTPError as error:
            stored.append(pack_error(error))
            await ctx.step("fallback", str)
            response = error.response
            return response.status_code, response.reason, response.headers["retry-after"], response.json()

    with ScriptedServer(refuse) as server:
        url = f"{server.url}/orders"
        assert seen_by_each_run(work) == [(429, "Too Many Requests", "7", {"error": "slow down"})] * 2
    assert len(refused) == 1
    assert b"hush" not in stored[0]


def test_a_step_appends_the_reply_object_of_openai():
    openai = require("openai")
    httpx = require("httpx2")
    transport = httpx.MockTransport(lambda request: httpx.Response(200, json=COMPLETION))

    async def ask(completions, messages, replies):
        reply = await completions.create(model="small", messages=messages)
        messages.append(reply.choices[0].message)
        replies.append(reply)

    async def work(ctx):
        client = openai.AsyncOpenAI(api_key="hush", http_client=httpx.AsyncClient(transport=transport))
        messages = [{"role": "user", "content": "go"}]
        replies = []
        for _ in range(2):
            await ctx.step("ask", ask, client.chat.completions, messages, replies)
        assert replies[0].choices[0].message is messages[1]
        return messages, replies[1].to_dict()

    first, second = seen_by_each_run(work)
    assert first == second
    assert second[1] == COMPLETION


def test_a_template_fills_the_cache_of_its_library():
    jinja = require("jinja2")

    async def work(ctx):
        loader = jinja.DictLoader({"mail": "{% include 'greeting' %}", "greeting": "Dear {{ name }}"})
        return await ctx.step("render", jinja.Environment(loader=loader).get_template("mail").render, name="Ada")

    assert seen_by_each_run(work) == ["Dear Ada"] * 2
