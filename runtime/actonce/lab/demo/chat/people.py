"""The people of the chat demo, who reach the mesh through `actonce.Client`: users, an approver and a reader."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import random  # noqa: TID251 - makes the demo's random choices
import time  # noqa: TID251 - the demo runs in real time
from collections.abc import Callable, Sequence
from contextlib import suppress

from actonce import Client, StreamReset
from actonce.core.errors import ActonceError, Draining, NotSettled, Overloaded, StreamLost, TaskFailed, WrongState
from actonce.lab.demo.chat.script import by_chat
from actonce.lab.demo.feed import Post
from actonce.lab.demo.messages import KIND, Message
from actonce.lab.demo.relay import Delivery
from actonce.tasks.intake.inbox import task_id

SUBMITS_AT_ONCE = 16
DECIDE_S = (0.3, 0.9)
DECLINED_EVERY = 4
RETRY_S = 0.2
SHOWN_TURNS_MAX = 8
SHOWN_CHARS_MAX = 100


class Users:
    """Sends each chat's next message once the previous one is acknowledged, without waiting for the answer.

    A copy of each message goes to one more replica at the same time, as when a chat service delivers a webhook twice.
    """

    def __init__(self, client: Client, singles: Sequence[Client], messages: Sequence[Message], rate: float) -> None:
        """
        Args:
            client: fails over between all replicas.
            singles: one client for each replica, for the copies.
            rate: messages a second, in all chats together.
        """
        self._client = client
        self._singles = singles
        self._rate = rate
        self._places = {message.id: place for place, message in enumerate(messages)}
        self._over = {message.id: asyncio.Event() for message in messages}
        self._accepted: set[str] = set()
        self._room = asyncio.Semaphore(SUBMITS_AT_ONCE)
        self.messages = messages
        self.deliveries: list[Delivery] = []
        self.acknowledged = 0
        self.acknowledged_at = 0.0

    async def run(self) -> None:
        """Until each message was acknowledged or refused for good."""
        began_s = time.monotonic()
        async with asyncio.TaskGroup() as group:
            for turns in by_chat(self.messages).values():
                group.create_task(self._chat(turns, began_s, group))

    async def is_accepted(self, message: Message) -> bool:
        """Wait until the message was sent, and say whether it became a task."""
        await self._over[message.id].wait()
        return message.id in self._accepted

    async def _chat(self, turns: Sequence[Message], began_s: float, group: asyncio.TaskGroup) -> None:
        for message in turns:
            place = self._places[message.id]
            await asyncio.sleep(max(0.0, began_s + place / self._rate - time.monotonic()))
            async with self._room:
                group.create_task(self._send_copy(self._singles[place % len(self._singles)], message))
                await self._send(message)
            self._over[message.id].set()

    async def _send(self, message: Message) -> None:
        delivery = Delivery(message, time.time())
        self.deliveries.append(delivery)
        try:
            await self._client.submit(KIND, message.payload, key=message.id)
        except ActonceError as error:  # the client has tried every replica, for as long as its timeout
            delivery.refusal = str(error)
            return
        delivery.acknowledged = True
        self._accepted.add(message.id)
        self.acknowledged += 1
        self.acknowledged_at = time.time()

    async def _send_copy(self, client: Client, message: Message) -> None:
        with suppress(ActonceError):  # that replica may be down
            await client.submit(KIND, message.payload, key=message.id)


class Approver:
    """Answers each request at the approval desk with a signal, after a moment."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(f"approvals {seed}")
        self._questions: asyncio.Queue[Post] = asyncio.Queue()
        self.decisions: dict[tuple[str, str], bool] = {}
        """By turn and name of the signal."""

    def ask(self, question: Post) -> None:
        """A request has arrived."""
        self._questions.put_nowait(question)

    async def run(self, client: Client) -> None:
        """Until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                body = (await self._questions.get()).body
                is_approved = (len(self.decisions) + 1) % DECLINED_EVERY != 0
                is_approved = self.decisions.setdefault((body["turn"], body["signal"]), is_approved)
                group.create_task(self._answer(client, body["task"], body["signal"], is_approved))

    async def _answer(self, client: Client, task: str, signal: str, is_approved: bool) -> None:
        await asyncio.sleep(self._rng.uniform(*DECIDE_S))
        while True:
            try:
                await client.signal(task, signal, is_approved, key="decision")
            except WrongState:  # the turn has ended without this answer
                pass
            except NotSettled, Overloaded, Draining:
                await asyncio.sleep(RETRY_S)
                continue
            return


async def show_first_chat(client: Client, users: Users, say: Callable[[str], None]) -> None:
    """Narrate the first turns of one chat, from their streams and results."""
    chat, turns = next(iter(by_chat(users.messages).items()))
    for message in turns[:SHOWN_TURNS_MAX]:
        if not await users.is_accepted(message):
            continue
        say(f"    {_short(chat)}: {_short(message.payload['text'])}")
        handle = client.handle(task_id(KIND, message.id))
        with suppress(StreamLost, NotSettled):  # its replica died after the turn; the result does not depend on it
            async for event in handle.stream(allow_gaps=True):
                say(
                    "    (the turn resumes from its finished steps)"
                    if isinstance(event, StreamReset)
                    else f"    ({event})"
                )
        try:
            say(f"    agent: {_short(await handle.result())}")
        except (TaskFailed, NotSettled) as error:
            say(f"    ({error})")


def _short(text: str) -> str:
    line = " ".join(text.split())
    return line if len(line) <= SHOWN_CHARS_MAX else line[: SHOWN_CHARS_MAX - 3] + "..."
