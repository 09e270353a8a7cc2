"""Runs the examples of the pages on chats, chat clients and channels, and those in `examples/chats/`."""

import asyncio
import json
import re
import runpy
from pathlib import Path

import httpx
import pytest
from tests.docs.examples import command, load, start
from tests.docs.pages import DOCS, blocks, page
from tests.integrations.model_server import ModelServer, say
from tests.marks import require
from tests.processes import Replicas, Terminal

from actonce.channels import Attachment, Message
from actonce.model.loading import load_agent

WAIT_S = 60
EXAMPLES = DOCS.parent / "examples" / "chats"
HELLO = Message(id="1", chat="7", sender="7", text="hello")

MODEL_BOT = """
from openai import AsyncOpenAI

from actonce import Agent

agent = Agent("chat")
agent.chat("reply")
client = AsyncOpenAI()


async def ask_model(messages: list[dict]) -> str:
    completion = await client.chat.completions.create(model="gpt-5.4-mini", messages=messages)
    return completion.choices[0].message.content


@agent.task("reply", conversation=lambda message: message["chat"])
async def reply(ctx, message: dict) -> str:
    history = ctx.conversation.list("history")
    history.append({"role": "user", "content": message["text"]})
    text = await ctx.step("model", ask_model, history.last(20))
    history.append({"role": "assistant", "content": text})
    return text
"""


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def block_with(name, text):
    (found,) = (block for _, block in blocks(page(name)) if text in block)
    return found


# Serve a chat


@pytest.fixture
def shop():
    """The page's agent, with one more chat whose handler keeps the history."""
    agent = load("chat-ui")["agent"]
    agent.chat("notes")

    @agent.task("notes", conversation=lambda message: message["chat"])
    async def notes(ctx, message):
        history = ctx.conversation.list("history")
        history.append(message["text"])
        return f"So far: {', '.join(history)}"

    agent.check()
    return agent


def test_the_agent_keeps_the_history(shop, run_agent):
    bot = run_agent(shop)
    bot.submit("notes", {"chat": "ada", "text": "tea"})
    assert bot.submit("notes", {"chat": "ada", "text": "milk"}).result() == "So far: tea, milk"


def test_the_handler_sees_the_photo(shop, run_agent):
    photo = {"url": "data:image/png;base64,iVBORw0KGgo=", "media_type": "image/png", "name": "cat.png"}
    task = run_agent(shop).submit("look", {"chat": "ada", "text": "What is this?", "files": [photo]})
    assert task.result() == "You sent: cat.png"


def test_a_turn_reads_only_the_results_that_its_history_names(run_agent):
    bot = run_agent(load_agent(f"{EXAMPLES / 'tool_results.py'}:agent"), strict=True)

    def send(*history):
        return bot.submit("trips", {"chat": "ada", "text": "My trips?", "messages": list(history)})

    first = send()
    assert send({"role": "assistant", "turn": first.id}).result() == "Earlier results: [['B-7741']]"
    assert send().result() == "Earlier results: []"


async def answer(replica, http, kind):
    url = f"http://{replica.address}/chat/{kind}/bob"
    task = (await http.post(url, json={"text": "hello", "key": "1"})).json()["task"]
    await replica.handle(task).result(WAIT_S)
    return (await http.get(url)).json()["turns"][0]["answer"]


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_handler_with_its_own_types_is_served():
    agent = runpy.run_path(str(EXAMPLES / "own_types.py"))["agent"]
    async with start(agent) as replica, httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as http:
        assert await answer(replica, http, "support") == "Restart it."


@pytest.mark.slow
def test_a_model_gets_the_history_of_the_terminal_chat(tmp_path):
    require("openai")
    Path("bot.py").write_text(MODEL_BOT)
    Path(".env").write_text("OPENAI_API_KEY=sk-example\n")
    model = ModelServer(lambda request: say(f"I have read {len(request['messages'])}."))
    with model, Replicas(tmp_path, **model.environment()) as replicas:
        replicas.run(["run", "bot.py:agent", "--name", "a", "--new", "--env-file", ".env", "--listen=127.0.0.1:0"])
        with Terminal(tmp_path, "chat", "--at", replicas.addresses["a"]) as terminal:
            terminal.enter("hello")
            terminal.expect("I have read 1")
            terminal.enter("again")
            terminal.expect("I have read 3")


# Connect a chat client


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_openai_client_gets_a_refund(shop, capsys, monkeypatch):
    require("openai")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    code = block_with("chat-clients", "from openai")
    async with start(shop) as replica:
        await asyncio.to_thread(exec, code.replace("127.0.0.1:7420", replica.address), {})
    lines = capsys.readouterr().out.splitlines()
    assert (*lines[:2], lines[-1]) == ("You said: hello", "Refund 40 euros?", "Refunded.")


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_chats_answer_the_curl_commands(shop):
    async with start(shop) as replica, httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as http:

        async def curl(prefix, body=None):
            words = command("chat-clients", f"curl http://127.0.0.1:7420{prefix}")
            headers = [words[index + 1].split(": ") for index, word in enumerate(words) if word == "-H"]
            url = words[1].replace("127.0.0.1:7420", replica.address)
            return (await http.post(url, headers=headers, content=body or words[-1])).json()

        note = json.dumps({"model": "notes", "messages": [{"role": "user", "content": "tea"}]})
        assert (await curl("/v1/chat/completions", note))["choices"][0]["message"]["content"] == "So far: tea"
        assert (await curl("/v1/chat/completions"))["choices"][0]["message"]["content"] == "Ordered a lamp."
        await replica.handle((await curl("/chat/reply/ada"))["task"]).result(WAIT_S)
        transcript = json.loads(block_with("chat-clients", '"turns"'))
        assert (await http.get(f"http://{replica.address}/chat/reply/ada")).json() == transcript
        assert await answer(replica, http, "track") == "Your order has shipped."


def test_a_denial_without_a_reason_buys_nothing(shop, run_agent):
    @shop.task("offer", conversation=lambda message: message["chat"])
    async def offer(ctx, message):
        ctx.emit("Buy it for 40 euros?")
        if not await ctx.wait_for("approval"):
            return f"Nothing was bought. Your reason: {await ctx.approval_reason()}"
        return "Bought."

    shop.chat("offer")
    task = run_agent(shop).submit("offer", {"chat": "ada", "text": "a lamp"})
    task.signal("approval", False)
    assert task.result() == "Nothing was bought. Your reason: "


# Channels


@pytest.fixture
def tokens(monkeypatch):
    """A harness calls no service, so these are made up."""
    for name in ("TELEGRAM_TOKEN", "STAFF_TOKEN"):
        monkeypatch.setenv(name, "123456:ABC")
    monkeypatch.setenv("MATRIX_HOMESERVER", "https://matrix.example")
    monkeypatch.setenv("MATRIX_TOKEN", "token")


@pytest.fixture
def channels(tokens):
    require("actonce.channels.telegram")
    return load("channels")


def test_the_matrix_example_answers_without_an_extra(tokens, run_agent):
    opening = block_with("channels", 'TELEGRAM_TOKEN"]').partition("\ntelegram = ")[0]
    Path("bot.py").write_text(re.sub(r".*Telegram\n", "", opening) + "\n" + block_with("channels", "Matrix("))
    agent = runpy.run_path("bot.py")["agent"]
    agent.check()
    assert list(agent.tasks) == ["matrix"]
    bot = run_agent(agent)
    bot.submit("matrix", Message(id="$1", chat="!room:matrix.example", sender="@ann:matrix.example", text="hello"))
    assert [post["text"] for post in bot.posts()] == ["You said: hello"]


@pytest.mark.slow
def test_the_bot_answers(channels, run_agent):
    bot = run_agent(channels["agent"])
    bot.submit("telegram", HELLO)
    assert [post["text"] for post in bot.posts()] == ["You said: hello"]


@pytest.mark.slow
def test_markdown_is_converted_and_the_item_is_not(channels, run_agent):
    bot = run_agent(channels["agent"])
    bot.submit("announce", {"chat": "7", "item": "*star* lamp"})
    assert bot.posts()[0]["text"] == "<b>Shipped:</b> *star* lamp"


@pytest.mark.slow
def test_a_click_refunds(channels, run_agent):
    channels["agent"].task("refund")(channels["refund"])
    bot = run_agent(channels["agent"])
    task = bot.submit("refund", HELLO)
    task.signal(bot.posts()[-1]["signal"], "Yes")
    assert [post["text"] for post in bot.posts()] == ["Refund 40 euros?", "Refunded."]


@pytest.mark.slow
def test_an_attachment_is_sent_back(channels, run_agent, monkeypatch):
    async def fetch(attachment, bytes_max):
        return b"photo"

    monkeypatch.setattr(channels["telegram"], "_fetch", fetch)
    monkeypatch.setattr(
        Message, "attachments", [Attachment(id="1", kind="image", name="cat.png", media_type="image/png")]
    )
    channels["agent"].task("echo")(channels["send_back"])
    bot = run_agent(channels["agent"])
    bot.submit("echo", HELLO).result()
    text, file = bot.posts()
    assert (text["text"], file["file"]["content"]) == ("Here it is.", b"photo")


@pytest.mark.slow
@pytest.mark.parametrize(("options", "state"), [({}, "done"), ({"on_doubt": "pause"}, "running")])
def test_a_reply_in_doubt_is_skipped_unless_the_chat_asks(channels, run_agent, options, state):
    channels["staff"].on_message(**options)(channels["answer"])
    bot = run_agent(channels["agent"])
    bot.crash(at="during post telegram")
    task = bot.submit("staff", HELLO)
    bot.skip("10m")
    assert task.state == state
