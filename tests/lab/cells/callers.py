"""People who chat with real cells. Each message goes through a `Client`, or by plain HTTP to any replica."""

import json
from collections import Counter, defaultdict
from contextlib import asynccontextmanager, closing, suppress

import anyio
from tests.lab.cells.rig import SECRET
from tests.processes import WAIT_S

from actonce import Client
from actonce.lab.wire import Unreached

BLOB = {"times": 3000}
SOON_S = 4


class Callers:
    def __init__(self, cells, rng):
        self.cells = cells
        self.rng = rng
        self.client = Client(cells.home.addresses, secret=SECRET, timeout_s=WAIT_S)
        cells.stack.push_async_callback(self.client.aclose)
        self.said = defaultdict(list)

    async def deliver(self, message):
        """Returns the id of its turn, and whether that is new."""
        key = message["text"].removeprefix("text")
        if self.rng.random() < 0.5:
            handle = await self.client.submit("chat", message, key=key, conversation=message["chat"])
            return handle.id, handle.new
        body = {"kind": "chat", "key": key, "payload": message}
        with anyio.fail_after(WAIT_S):
            while True:
                replica = self.rng.choice(list(self.cells.replicas.values()))
                with closing(replica.new_wire()) as wire, suppress(Unreached):
                    status, answer = await wire.ask("POST", "/submit", body, limit_s=WAIT_S)
                    assert status in (200, 202, 503), answer
                    if status != 503:
                        return answer["task"], answer["new"]
                await anyio.sleep(0.2)

    async def say(self, person, **fields):
        message = {"chat": person, "text": f"text{person}-{len(self.said[person])};", **fields}
        task, _ = await self.deliver(message)
        self.said[person].append(message)
        return task

    async def ask(self, person, **fields):
        return await self.client.result(await self.say(person, **fields), WAIT_S)

    @asynccontextmanager
    async def chatting(self, people):
        over = anyio.Event()

        async def chat(person):
            while not over.is_set():
                fields = self.rng.choice([{}, BLOB, {"waits": True}, {"reminds_in_s": SOON_S}])
                task = await self.say(person, **fields)
                await anyio.sleep(self.rng.uniform(0, 1))
                if "waits" in fields:
                    await self.client.signal(task, "go", key="k")

        async with anyio.create_task_group() as group:
            for person in people:
                group.start_soon(chat, person)
            yield
            over.set()

    def posts(self):
        return [json.loads(line) for line in (self.cells.folder / "posts").read_text().split("\n")[:-1]]

    def answers(self, person):
        return [post for post in self.posts() if post.get("chat") == person]

    async def check(self, person):
        """Each message was answered once, in order and with its memory, also when it is delivered again."""
        last = ""
        for message in self.said[person]:
            task, is_new = await self.deliver(message)
            assert not is_new, "an acknowledged message is unknown"
            assert await self.client.result(task, WAIT_S) == last
            last = message["text"] * message.get("times", 1)
        texts = [message["text"] for message in self.said[person]]
        due = Counter(message["text"] for message in self.said[person] if message.get("reminds_in_s") == SOON_S)

        def fired():
            return Counter(post["reminder"] for post in self.posts() if post.get("reminder") in texts)

        await self.cells.until(f"the reminders of {person}", lambda: fired() >= due)
        assert fired() == due, "a reminder did not fire once"
        answers = [(post["text"], post["history"]) for post in self.answers(person)]
        assert answers == [(text, texts[:number]) for number, text in enumerate(texts)]
