"""The faults that the guide's agent meets. The messages of each must be answered while it lasts."""

import asyncio
import time

from tests.lab.machines import guide
from tests.lab.machines.guide import LIMIT, NAMES, command
from tests.lab.machines.stage import WAIT_S

from actonce.core.placement import SPREAD, Traits, preference
from actonce.lab.demo.feed import Post

WAVE = 6
ALONE_S = 25
"""Longer than a replica waits before it would act alone."""
WEIGHTS = {"server": int(command("--name server").partition("--weight")[2].split()[0]), "laptop": 1}


def owner_of(task):
    return max(WEIGHTS, key=lambda name: preference(SPREAD, task, name, Traits(weight=WEIGHTS[name])))


class Trial:
    def __init__(self, stage, client, size):
        self.stage = stage
        self.posts = stage.relay.posts
        self.said = []
        self.violations = []
        self._client = client
        self._wave = WAVE * size

    async def run(self):
        acts = [
            (self.start_together,),
            (self.sleep,),
            (self.wake_without_the_server,),
            (self.cut, "laptop"),
            (self.cut, "server"),
            *((self.lose_with_its_disk, name) for name in NAMES),
            (self.restart_together,),
        ]
        for act, *arguments in acts:
            began = time.monotonic()
            await act(*arguments)
            await self.stage.until_all_vote()
            print(act.__name__, *arguments, f"took {time.monotonic() - began:.0f} s; {len(self.said)} messages so far")
        await self.read_the_notes()

    async def say(self, count=None):
        texts = [f"Remember {len(self.said) + number}" for number in range(count or self._wave)]
        self.said += texts
        url = f"{self.stage.relay.url}/posts"
        await asyncio.gather(*(self._client.post(url, json={"from": "ada", "text": text}) for text in texts))

    async def answered(self):
        await self.stage.until("all replies", lambda: not guide.unanswered(self.said, self.posts), WAIT_S, 0.5)

    async def until_replying(self, name):
        """Send messages until this machine is in the middle of a reply."""
        worker = "server" if name == "witness" else name
        replying = self.stage.wire.replying[worker]
        replying.clear()
        async with asyncio.timeout(WAIT_S):
            waiting = asyncio.create_task(replying.wait())
            while not waiting.done():
                self.skip_to_an_id_of(worker)
                await self.say(WAVE)
                await asyncio.wait([waiting], timeout=10)

    def skip_to_an_id_of(self, name):
        """Fill the relay with posts that are no messages, until this machine would answer the next."""
        while owner_of(f"reply/{len(self.posts) + 1}") != name:
            self.posts.append(Post(id=len(self.posts) + 1, key=None, body={}, fence=None, at=time.time()))

    async def start_together(self):
        await self.say()
        self.stage.start(*NAMES)
        await self.answered()

    async def sleep(self):
        """The server must reach the whole rate limit, which takes the laptop's permits."""
        await self.until_replying("laptop")
        await self.stage.close_lid()
        first = len(self.posts)

        async def uses_all_permits():
            await self.say(max(LIMIT, self._wave))
            await self.answered()
            return guide.busiest_window(self.posts[first:]) >= LIMIT

        await self.stage.until("the laptop's permits", uses_all_permits, WAIT_S, guide.WINDOW_S)
        self.stage.open_lid()

    async def wake_without_the_server(self):
        """The laptop first finds nobody, and then only the witness, which knows what the server has answered."""
        await self.stage.close_lid()
        await self.say()
        await self.answered()
        self.stage.power_off("server")
        await self.say()
        self.stage.open_lid()
        self.stage.cut("laptop", NAMES)
        first = len(self.posts)
        await asyncio.sleep(ALONE_S)
        self.violations += [f"the laptop sent {post.body} alone" for post in self.posts[first:]]
        self.stage.wire.heal()
        self.stage.cut("server")
        await self.answered()
        self.stage.wire.heal()
        self.stage.start("server")

    async def cut(self, name):
        """Both sides still reach the relay."""
        await self.until_replying(name)
        self.stage.cut(name, NAMES)
        await self.say()
        await asyncio.sleep(ALONE_S)
        await self.answered()
        self.stage.wire.heal()

    async def lose_with_its_disk(self, name):
        await self.until_replying(name)
        self.stage.power_off(name)
        await self.say()
        await self.answered()
        self.stage.replace_disk(name)
        self.stage.wire.heal()
        self.stage.start(name)

    async def restart_together(self):
        await self.until_replying("laptop")
        for name in NAMES:
            self.stage.power_off(name)
        await asyncio.sleep(5)
        self.stage.wire.heal()
        await self.start_together()

    async def read_the_notes(self):
        """Wait for a digest with all notes, and run the guide's last commands on each machine."""
        first = len(self.posts)

        def has_all_notes():
            digests = guide.digests(self.posts[first:])
            return digests and not guide.wrong_notes(self.said, digests[-1].body["notes"])

        await self.stage.until("a digest with all notes", has_all_notes, WAIT_S, 0.5)
        for name in NAMES:
            notes = await self.stage.run(name, command("actonce memory"))
            self.violations += [f"{name}: {wrong}" for wrong in guide.wrong_notes(self.said, notes.strip())]
            status = await self.stage.run(name, command("actonce status"))
            (self.stage.folder / f"{name}.status").write_text(status)
