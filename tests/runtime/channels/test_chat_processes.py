"""Three real replicas answer 200 messages, and the one that receives them is killed in the middle of a split reply."""

import contextlib
from itertools import groupby

import httpx
import pytest
from tests.processes import replica_of
from tests.runtime.channels.services import NAMES, serving

from actonce.channels.repeats import MARK

pytestmark = pytest.mark.soak

MESSAGES = 200
CHATS = 24
LONG = range(60, 60 + CHATS)
"""These get a reply of three parts: one in each chat."""
AGENT = """
import sys
from actonce import Agent, Context
from actonce.channels import Message
from actonce.channels.{name} import {title}

REPLICA = sys.argv[sys.argv.index("--name") + 1]
agent = Agent("bot")
channel = {title}(agent, timeout="3s", **{options!r})

@channel.on_message
async def answer(ctx: Context, message: Message) -> list:
    parts = 3 if int(message.text) in {long} else 1
    first_owner = await ctx.step("first owner", lambda: REPLICA)
    lines = [f"{{message.text}} {{part}} {{first_owner}} " + "x" * {filler} for part in range(parts)]
    return await channel.reply(ctx, message, "\\n".join(lines))
"""


def place(text):
    """The number of the message that a post answers, and its part."""
    return tuple(map(int, text.removeprefix(MARK).split()[:2]))


@pytest.mark.parametrize("name", NAMES)
def test_200_messages_are_answered_in_order_across_a_kill(name, tmp_path):
    with serving(name) as server, contextlib.ExitStack() as stack:
        filler = server.size_max * 3 // 4
        (tmp_path / "bot.py").write_text(
            AGENT.format(name=name, title=name.title(), options=server.options, filler=filler, long=LONG)
        )
        client = stack.enter_context(httpx.Client(trust_env=False, timeout=100.0))
        running = {}
        asked = []

        def start(replica):
            others = [argument for _, at in running.values() for argument in ("--join", at)]
            process = stack.enter_context(replica_of(tmp_path, replica, *(others or ["--new"])))
            running[replica] = (process, process.settled())

        def get(path):
            _, at = next(iter(running.values()))
            return client.get(f"http://{at}{path}")

        def say(count, chats=range(CHATS)):
            for _ in range(count):
                chat = server.chat(chats[len(asked) % len(chats)])
                asked.append((chat, server.say(chat, str(len(asked)))))

        def receipts(number):
            for _ in range(5):
                response = get(f"/result/{name}/{server.key(*asked[number])}?wait=20")
                if response.status_code == 200:
                    return response.json()["result"]
            raise AssertionError(f"message {number}: {response.text}")

        for replica in "abc":
            start(replica)
        server.poll(lambda: len(get("/status").json()["roster"]["voters"]) == 3)
        server.until(server.is_listening)
        say(60)
        server.until(lambda: len(server.posts) == 60)
        victim = get("/status").json()["sources"][name]["poller"]
        server.holds = lambda text: text.split()[1:3] == ["1", victim]
        say(60)
        server.until(lambda: server.held)
        running.pop(victim)[0].kill()
        say(37)  # before anybody has taken over
        say(3, chats=[CHATS])  # and in a chat that is new, and silent afterwards
        start(victim)
        say(MESSAGES - len(asked))
        server.until(lambda: any(text.startswith(f"{MESSAGES - 1} ") for text in server.texts()))
        if name == "slack":
            server.redeliver()
        server.until(lambda: server.texts(server.chat(CHATS)))
        results = [receipts(number) for number in range(MESSAGES)]
        assert get("/doubts?skipped=1").json() == []

    assert [parts for parts in results if not (isinstance(parts, list) and all(parts))] == []
    repeats = [place(text) for text in server.texts() if text.startswith(MARK)]
    plain = [place(text) for text in server.texts() if not text.startswith(MARK)]
    assert len(plain) == len(set(plain))
    for chat in dict(asked):
        posted = [place(text) for text in server.texts(chat)]
        numbers = [number for number, (asked_in, _) in enumerate(asked) if asked_in == chat]
        wanted = [(number, part) for number in numbers for part in range(3 if number in LONG else 1)]
        assert [one for one, _ in groupby(posted)] == wanted
    assert place(server.held.text) in repeats if name == "telegram" else not repeats
