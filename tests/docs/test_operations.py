"""Runs the examples of the pages on operations. The tests of NATS, nginx and browsers read the others."""

import re
import subprocess
import sys

import httpx
import pytest
from tests.docs.examples import command, load, start
from tests.docs.pages import DOCS, page

from actonce import Client
from actonce.core.http_protocol import http_token

WAIT_S = 60


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_conversation_erases_itself_and_begins_anew(run_agent):
    agent = load("operations/tokens")["agent"]

    @agent.task("note", conversation=lambda message: message["user"])
    async def note(ctx, message):
        if message["text"] == "forget me":
            await ctx.erase_conversation()
            return "Goodbye."
        ctx.conversation.list("notes").append(message["text"])
        return "Noted."

    bot = run_agent(agent)
    secret = bot.submit("note", {"user": "ada", "text": "My passport is X7741."})
    assert secret.result() == "Noted."
    assert bot.submit("note", {"user": "ada", "text": "forget me"}).result() == "Goodbye."
    bot.skip("10s")
    assert secret.state == "erased"
    bot.submit("note", {"user": "ada", "text": "Hello again."})
    assert bot.memory("notes", conversation=("note", "ada")) == ["Hello again."]


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_user_chats_and_is_erased():
    agent = load("operations/tokens")["agent"]
    async with start(agent) as replica, Client(replica.address) as client:
        headers = {"Authorization": f"Bearer {await client.user_token('reply', 'ada')}"}
        async with httpx.AsyncClient(base_url=f"http://{replica.address}", headers=headers, trust_env=False) as user:

            async def say(chat, text):
                sent = await user.post(f"/chat/reply/{chat}", json={"text": text})
                return await client.handle(sent.json()["task"]).result(WAIT_S)

            assert await say("trip", "Plan my trip") == "Noted, ada."
            (listed,) = (await user.get("/chat/reply")).json()["chats"]
            assert (listed["id"], listed["title"]) == ("trip", "Plan my trip")
            (row,) = await client.tasks(kind="reply")
            assert f"`{row['conversation'].removeprefix('reply/')}`" in page("operations/tokens").read_text()

            assert await client.rename_chat("reply", "ada", "trip", "Rome")
            assert await client.delete_chat("reply", "ada", "trip")
            assert await say("diary", "forget this chat") == "Goodbye."
            assert await say("plans", "Hello again.") == "Noted, ada."
            erasure = await client.erase_user("reply", "ada")
            assert (erasure["found"], erasure["pending"]) == (True, [])
            assert (await user.get("/chat/reply")).status_code == 401


def test_the_printed_token_is_the_one_derived_from_the_secret():
    _, *arguments, _, _ = command("operations/tokens", "python3 -c")
    printed = subprocess.run(
        [sys.executable, *arguments], input="a secret\n", capture_output=True, text=True, check=True
    )
    assert printed.stdout.strip() == http_token(b"a secret")


def test_the_runbook_quotes_warnings_that_exist():
    packages = [DOCS.parent / "actonce", DOCS.parents[1] / "transports"]
    source = "".join(file.read_text(encoding="utf-8") for package in packages for file in package.rglob("*.py"))
    rows = re.findall(r"^\| (`.*?`) \|", page("operations/runbook").read_text(encoding="utf-8"), re.MULTILINE)
    quotes = re.findall(r"`(.*?)`", " ".join(rows))
    parts = [part.strip() for quote in quotes for part in re.split(r"\b(?:NAME|URL|M|N)\b", quote)]
    assert parts
    assert [part for part in parts if part not in source] == []
