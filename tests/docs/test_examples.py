"""Runs the examples that follow the opening one in each guide. Those that need an extra are in `integrations/`."""

import asyncio
import hashlib
import hmac
import json

import anyio
import httpx
import pytest
from tests.docs.examples import command, load, run_tests, start
from tests.docs.pages import DOCS, blocks

from actonce import Agent, Client, Replica

WAIT_S = 60
SECRET = "a secret of the sender"

GUIDES = {
    "chat-files": [],
    "chat-ui": ["from openai"],
    "conversations": [],
    "erasure": [],
    "guards": [],
    "hooks": ["class NoSession", "def add_order", "AsyncSession", "django.db", "sentry_sdk"],
    "memory": [],
    "quotas": [],
    "retries": [],
    "schedules": [],
    "sinks": [],
    "sources": [],
    "streaming": [],
}
"""Guide -> a text from each block that is a program of its own, which another test runs."""


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("guide", GUIDES)
def test_the_examples_end_as_the_guide_says(guide):
    run_tests(load(guide, without=GUIDES[guide]))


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


@pytest.mark.anyio
async def test_the_reader_of_a_stream_prints_the_growing_text(capsys):
    example = load("streaming")
    async with start(example["agent"]) as replica, Client(replica.address) as client:
        assert await example["show"](client, "owls") == "All about owls"
    assert capsys.readouterr().out.splitlines() == ["All ", "All about ", "All about owls", "All about owls"]


def test_the_inbox_is_emptied_only_by_the_next_call():
    example = load("sources")
    first = asyncio.run(example["inbox"](None, None))
    assert [item.key for item in first.items] == ["inbox:1", "inbox:2"]
    assert len(example["INBOX"]) == 2
    assert asyncio.run(example["inbox"](None, first.cursor)).cursor == 2
    assert example["INBOX"] == {}


@pytest.mark.anyio
async def test_a_line_of_the_followed_file_is_packed():
    _, line, _, file = command("sources", "echo")
    await anyio.Path(file).write_text(line + "\n")
    async with start(load("sources", without=["client.messages()"])["agent"]) as replica:
        assert await replica.handle("order/7").result(WAIT_S) == "Packing seeds"


@pytest.mark.anyio
async def test_the_webhooks_take_a_signed_request_and_a_cloud_event(monkeypatch):
    monkeypatch.setenv("GITHUB_WEBHOOK_SECRET", SECRET)
    monkeypatch.setenv("SLACK_SIGNING_SECRET", SECRET)
    _, _, _, header, _, event = command("webhooks", "curl http://127.0.0.1:7420/hook/uploads")
    body = json.dumps({"action": "opened"}).encode()
    signed = {
        "Content-Type": "application/json",
        "X-GitHub-Delivery": "1",
        "X-GitHub-Event": "issues",
        "X-Hub-Signature-256": "sha256=" + hmac.new(SECRET.encode(), body, hashlib.sha256).hexdigest(),
    }
    async with start(load("webhooks")["agent"]) as replica, httpx.AsyncClient(trust_env=False) as http:

        async def result(path, headers, content):
            url = f"http://{replica.address}/hook/{path}"
            response = await http.post(url, headers=headers, content=content, timeout=WAIT_S)
            return await replica.handle(response.json()["task"]).result(WAIT_S)

        assert await result("github", signed, body) == "issues: opened"
        assert await result("uploads", [header.split(": ")], event) == "created: cat.jpg"


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_chats_answer_the_curl_commands():
    example = load("chat-ui", without=GUIDES["chat-ui"])
    async with start(example["agent"]) as replica, httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as http:

        async def curl(prefix):
            words = command("chat-clients", f"curl http://127.0.0.1:7420{prefix}")
            headers = [words[index + 1].split(": ") for index, word in enumerate(words) if word == "-H"]
            url = words[1].replace("127.0.0.1:7420", replica.address)
            return (await http.post(url, headers=headers, content=words[-1])).json()

        async def answer(kind):
            url = f"http://{replica.address}/chat/{kind}/bob"
            task = (await http.post(url, json={"text": "hello", "key": "1"})).json()["task"]
            await replica.handle(task).result(WAIT_S)
            return (await http.get(url)).json()["turns"][0]["answer"]

        assert (await curl("/v1/chat/completions"))["choices"][0]["message"]["content"] == "So far: tea"
        assert (await curl("/v1/chat/completions --retry"))["choices"][0]["message"]["content"] == "Ordered a lamp."
        await replica.handle((await curl("/chat/reply/ada"))["task"]).result(WAIT_S)
        transcript = next(code for _, code in blocks(DOCS / "howto" / "chat-clients.md") if '"turns"' in code)
        assert (await http.get(f"http://{replica.address}/chat/reply/ada")).json() == json.loads(transcript)
        assert await answer("track") == "Your order has shipped."
        assert await answer("support") == "Restart it."


def test_a_denial_without_a_reason_buys_nothing(run_agent):
    task = run_agent(load("chat-clients")["agent"]).submit("reply", {"chat": "ada", "text": "a lamp"})
    task.signal("approval", False)
    assert task.result() == "Nothing was bought. Your reason: "


def test_the_cached_model_labels_a_word(run_agent):
    assert run_agent(load("cpu-bound")["agent"]).submit("label", "owl").result() == "bird"


@pytest.mark.anyio
async def test_a_traced_request_gets_its_result():
    example = load("tracing")
    async with start(example["agent"]) as replica, Client(replica.address) as client:
        assert await example["handle_request"](client, "herons") == "[herons]"


@pytest.mark.anyio
async def test_another_thread_submits_to_the_embedded_replica():
    agent = Agent("echo")
    agent.task("reply")(lambda ctx, message: message["text"])
    names = {"agent": agent, "asyncio": asyncio, "Replica": Replica}
    for _, code in blocks(DOCS / "howto" / "embedding.md")[1:3]:
        exec(code, names)
    assert isinstance(names["second_replica"](), Replica)  # Its options are checked, and nothing is opened.
    async with start(agent) as replica:
        loop = asyncio.get_running_loop()
        assert await asyncio.to_thread(names["submit_from_thread"], replica, loop, "hello") == "hello"


def test_the_bank_gets_one_transfer_after_a_lost_answer(run_agent):
    example = load("effects", without=["not charged", "import stripe", "import psycopg", "import smtplib"])
    bot = run_agent(example["agent"])
    bot.lose_answer("post bank")
    began = bot.now
    bot.submit("transfer", {"euros": 40}).result()
    assert bot.posts("bank") == [{"euros": 40}]
    assert (bot.now - began).total_seconds() < example["agent"].sinks["bank"].publish_timeout_s
