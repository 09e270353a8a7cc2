"""Runs the pages on sources, schedules, quotas, embedded replicas, worker processes and typed values."""

import asyncio
import hashlib
import hmac
import json
import runpy
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import anyio
import httpx
import pytest
from tests.docs.examples import command, load, start
from tests.docs.pages import blocks, page
from tests.docs.transcripts import examples, run
from tests.docs.web_servers import embedding_app, program
from tests.marks import require

from actonce import Polled, QuotaError, Replica

WAIT_S = 60
SECRET = "a secret of the sender"
LISTENER = "client.messages()"


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_WEBHOOK_SECRET", SECRET)


def load_source(source):
    file = Path("example.py").resolve()
    file.write_text(source.replace("127.0.0.1:7420", "127.0.0.1:0"))
    return runpy.run_path(str(file))


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize(
    ("name", "result"),
    [("quotas", "[hello]"), ("processes", ["3", "12"]), ("reference/typed-values", "0.30 by Friday")],
)
async def test_the_submitted_task_succeeds(name, result):
    words = command(name, "actonce submit")
    async with start(load_source(blocks(page(name))[0][1])["agent"]) as replica:
        handle = await replica.submit(words[2], json.loads(words[3]), key=words[words.index("--key") + 1])
        assert await handle.result(WAIT_S) == result


# Sources and webhooks


async def deliver(replica, path, headers, content):
    async with httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as http:
        response = await http.post(f"http://{replica.address}/hook/{path}", headers=headers, content=content)
    assert response.status_code == 202
    return response.json()["task"], await replica.result(response.json()["task"], WAIT_S)


def test_the_poll_returns_each_ticket_once():
    tickets = load("sources")["tickets"]
    first = asyncio.run(tickets(None, None))
    assert [item.key for item in first.items] == [1, 2]
    assert asyncio.run(tickets(None, first.cursor)) == Polled([], 2)


def test_the_inbox_is_emptied_only_by_the_next_call():
    example = load("sources")
    first = asyncio.run(example["inbox"](None, None))
    assert [item.key for item in first.items] == ["inbox:1", "inbox:2"]
    assert len(example["INBOX"]) == 2
    assert asyncio.run(example["inbox"](None, first.cursor)).cursor == 2
    assert example["INBOX"] == {}


@pytest.mark.anyio
async def test_the_poll_the_listener_and_the_followed_file_make_tasks():
    async def messages():
        yield SimpleNamespace(id="room-1", text="No milk")
        await anyio.sleep_forever()

    _, line, _, file = command("sources", "echo")
    await anyio.Path(file).write_text(line + "\n")
    example = load("sources")
    example["room"].__globals__["client"] = SimpleNamespace(messages=messages)
    async with start(example["agent"]) as replica:
        assert await replica.result("ticket/1", WAIT_S) == "Working on: No coffee"
        assert await replica.result("ticket/room-1", WAIT_S) == "Working on: No milk"
        assert await replica.result("order/7", WAIT_S) == "Packing seeds"


@pytest.mark.anyio
async def test_the_webhooks_take_the_curl_command_a_signed_request_and_a_cloud_event():
    words = command("sources", "curl")
    headers = dict(words[index + 1].split(": ") for index, word in enumerate(words) if word == "-H")
    body = json.dumps({"action": "opened"}).encode()
    signed = {
        "Content-Type": "application/json",
        "X-GitHub-Delivery": "1",
        "X-GitHub-Event": "issues",
        "X-Hub-Signature-256": "sha256=" + hmac.new(SECRET.encode(), body, hashlib.sha256).hexdigest(),
    }
    event = {"specversion": "1.0", "source": "store", "id": "1", "type": "created", "data": {"file": "cat.jpg"}}
    agent = load("sources", without=[LISTENER])["agent"]
    agent.webhook("uploads", kind="upload")
    agent.webhook("slack", kind="upload", signature="slack", secret=SECRET, id_field=["event.channel", "event.ts"])

    @agent.task("upload")
    async def upload(ctx, event):
        return f"{event['type']}: {event['data']['file']}"

    async with start(agent) as replica:
        path = words[1].partition("/hook/")[2]
        assert await deliver(replica, path, headers, words[-1]) == ("order/1", "Packing seeds")
        assert await deliver(replica, "github", signed, body) == ("issue/1", "issues: opened")
        ping = json.dumps({"zen": "Hello"}).encode()
        signature = "sha256=" + hmac.new(SECRET.encode(), ping, hashlib.sha256).hexdigest()
        pinged = signed | {"X-GitHub-Delivery": "2", "X-GitHub-Event": "ping", "X-Hub-Signature-256": signature}
        assert await deliver(replica, "github", pinged, ping) == ("issue/2", "ping: ignored")
        _, result = await deliver(
            replica, "uploads", {"Content-Type": "application/cloudevents+json"}, json.dumps(event)
        )
        assert result == "created: cat.jpg"


# Schedules and reminders


def test_the_digest_comes_at_eight_in_berlin(run_agent):
    bot = run_agent(load("schedules")["agent"], schedules=True, start="2030-01-07T06:59:58Z")
    bot.skip("5s")
    assert {"digest": "2030-01-07T07:00:00Z"} in bot.posts("log")


def test_a_reminder_comes_until_the_user_has_had_enough(run_agent):
    bot = run_agent(load("schedules")["agent"], start="2030-01-07T07:00:00Z")  # a Monday, at 8:00 in Berlin
    bot.submit("chat", {"chat": "ada", "text": "remind me"})
    bot.skip("2h")
    assert bot.posts("log") == [{"to": "ada", "text": "Stand-up"}]
    assert bot.submit("chat", {"chat": "ada", "text": "enough"}).result() == []


def test_a_winter_offset_is_refused_in_summer(run_agent):
    example = load("schedules")

    @example["agent"].task("plan", conversation=lambda message: message["chat"])
    async def plan(ctx, message):
        return await example["set_reminder"](ctx, "Dentist", at=message["at"])

    bot = run_agent(example["agent"], start="2027-03-01T12:00:00Z")
    assert bot.submit("plan", {"chat": "ada", "at": "2027-03-15T09:00-05:00"}).result().startswith("Not set")
    assert bot.submit("plan", {"chat": "ada", "at": "2027-03-15T09:00"}).result() == "Set."


def test_a_reminder_passes_a_waiting_turn(run_agent):
    bot = run_agent(load("schedules")["agent"])
    offer = bot.submit("offer", {"chat": "ada", "text": "a lamp"})
    bot.skip("90m")
    assert bot.posts("log") == [{"to": "ada", "text": "Still there?"}]
    bot.submit("offer", {"chat": "ada", "text": "yes"})
    assert offer.result() == "yes"


def test_the_item_of_a_passing_reminder_comes_first(run_agent):
    agent = load("schedules")["agent"]

    @agent.task("note")
    async def note(ctx, text):
        ctx.conversation.list("history").append(text)

    @agent.task("ask", conversation=lambda message: message["chat"])
    async def ask(ctx, message):
        ctx.conversation.list("history").append(message["text"])
        await ctx.schedule("nudge", "note", "Still there?", every="1h")
        await ctx.next_message(timeout="2d")

    bot = run_agent(agent)
    bot.submit("ask", {"chat": "ada", "text": "a lamp"})
    bot.skip("90m")
    bot.submit("ask", {"chat": "ada", "text": "yes"})
    assert bot.memory("history", conversation=("ask", "ada")) == ["Still there?", "a lamp"]


def test_a_reminder_that_reserves_runs_after_the_turn(run_agent):
    agent = load("schedules")["agent"]

    @agent.task("expire")
    async def expire(ctx, payload):
        ctx.conversation.reserve("cart")
        await ctx.post("log", f"Your cart had {len(ctx.conversation.get('cart', []))} items.")
        ctx.conversation["cart"] = []

    @agent.task("checkout", conversation=lambda message: message["chat"])
    async def checkout(ctx, message):
        items = ctx.conversation.get("cart", [])
        await ctx.schedule("expire", "expire", every="1h")
        reply = await ctx.next_message(timeout="2d")
        ctx.conversation["cart"] = [*items, reply["text"]]

    bot = run_agent(agent)
    bot.submit("checkout", {"chat": "ada", "text": "hello"})
    bot.skip("90m")
    assert bot.posts("log") == []
    bot.submit("checkout", {"chat": "ada", "text": "tea"})
    assert bot.posts("log") == ["Your cart had 1 items."]


# Quotas


def test_the_third_image_in_an_hour_is_refused(run_agent):
    agent = load("quotas")["agent"]
    agent.quota("images", 2, "1h")

    async def draw_image(ctx, prompt):
        try:
            async with ctx.quota("images", timeout="30s"):
                return f"{prompt}.png"
        except QuotaError:
            return "Try again later."

    @agent.task("draw")
    async def draw(ctx, prompt):
        return await ctx.step("image", draw_image, ctx, prompt)

    bot = run_agent(agent)
    results = [bot.submit("draw", prompt).result() for prompt in ("heron", "owl", "wren")]
    assert results == ["heron.png", "owl.png", "Try again later."]


def test_the_quota_obeys_a_429(run_agent):
    example = load("quotas")
    responses = [httpx.Response(200, json={"text": "hello"}), httpx.Response(429, headers={"Retry-After": "120"})]
    transport = httpx.MockTransport(lambda request: responses.pop())

    @example["agent"].task("call")
    async def call(ctx, request):
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
            return await example["call_provider"](ctx, client, request)

    bot = run_agent(example["agent"], start="2030-01-07T08:00:30Z")
    assert bot.submit("call", {}).result() == {"text": "hello"}
    assert bot.now.strftime("%H:%M") == "08:02"


def test_a_task_waits_for_the_budget_of_the_next_day(run_agent):
    agent = load("quotas")["agent"]

    async def write_report(ctx, topic):
        async with ctx.quota("research", cents=2_000):
            return f"All about {topic}"

    @agent.task("report")
    async def report(ctx, topic):
        return await ctx.step("write", write_report, ctx, topic)

    bot = run_agent(agent, start="2030-01-07T22:50:00Z")  # 23:50 in Zurich
    bot.submit("report", "herons")
    bot.submit("report", "owls")
    assert bot.now.hour == 22
    assert bot.submit("report", "wrens").result() == "All about wrens"
    assert bot.now.hour == 23


# Embedded replicas


@pytest.fixture
def agent(monkeypatch):
    """The agent of the page on clients, which its programs import from `bot`."""
    agent = load_source(program("agent = Agent"))["agent"]
    monkeypatch.setitem(sys.modules, "bot", SimpleNamespace(agent=agent))
    return agent


def test_the_embedded_replica_prints_its_result(agent, capsys):
    load_source(program("asyncio.run(main())"))
    assert capsys.readouterr().out == "You said: hello\n"


def test_the_test_with_an_embedded_replica_passes(agent, tmp_path):
    load_source(program("def test_"))["test_a_reply_over_http"](tmp_path / "data")


def test_sigterm_becomes_ctrl_c():
    async def main():
        exec(program("add_signal_handler"), {"asyncio": asyncio, "signal": signal})
        signal.raise_signal(signal.SIGTERM)
        await anyio.sleep_forever()

    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job starts with it ignored.
    try:
        with pytest.raises(KeyboardInterrupt):
            asyncio.run(main())
    finally:
        signal.signal(signal.SIGINT, before)


@pytest.mark.anyio
async def test_another_thread_submits_to_the_embedded_replica(agent):
    def submit():
        handle = asyncio.run_coroutine_threadsafe(replica.submit("reply", "hello"), loop).result()
        return asyncio.run_coroutine_threadsafe(handle.result(), loop).result()

    loop = asyncio.get_running_loop()
    async with start(agent) as replica:
        assert await asyncio.to_thread(submit) == "You said: hello"


@pytest.mark.slow
def test_the_fastapi_app_with_an_embedded_replica_answers_the_curl_command(agent):
    require("fastapi")
    app = load_source(embedding_app())["app"]
    _, _, method, url = command("client", "curl")

    async def request():
        transport = httpx.ASGITransport(app)  # In process: no socket is opened for the URL.
        async with Replica(agent, name="a", data="data-a", listen="127.0.0.1:0", new=True) as first:
            await first.settled()
        async with app.router.lifespan_context(app), httpx.AsyncClient(transport=transport) as client:
            return await client.request(method, url)

    assert asyncio.run(request()).json() == "You said: hello"


FAILING_REPLICA = """
import asyncio


@asynccontextmanager
async def unlucky(app):
    async with lifespan(app):
        asyncio.get_running_loop().call_later(0.5, app.state.replica._fail, actonce.JournalError("the disk is full"))
        yield


app = FastAPI(lifespan=unlucky)
"""


@pytest.mark.slow
def test_the_server_ends_with_a_failure_if_its_embedded_replica_fails(tmp_path):
    """For systemd's `Restart=on-failure`, an end by SIGTERM is as clean as the status 0."""
    require("fastapi")
    require("uvicorn")
    (tmp_path / "bot.py").write_text('from actonce import Agent\nagent = Agent("helper")')
    (tmp_path / "app.py").write_text(embedding_app().replace(":7420", ":0") + FAILING_REPLICA)
    server = [sys.executable, "-m", "uvicorn", "app:app", "--port", "0"]
    ended = subprocess.run(server, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 1
    assert "replica a failed: the disk is full" in ended.stderr


# Typed values


def test_euros_become_cents_only_once(run_agent):
    example = load("reference/typed-values")
    bot = run_agent(example["agent"])
    assert [bot.submit("pay", charge).result() for charge in (example["Charge"](5), {"amount": 5})] == [500, 500]


@pytest.mark.parametrize(
    "example", examples(Path(__file__).with_name("typed_programs.md")), ids=lambda example: example.name
)
def test_the_transcript_is_what_happens(example, tmp_path):
    assert run(example, tmp_path) == example.transcript
