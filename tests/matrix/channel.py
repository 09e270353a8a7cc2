"""What only a real homeserver shows of the `Matrix` channel: new direct chats, notifications and room upgrades."""

import asyncio
import contextlib
from urllib.parse import quote

from tests.agents import new_agent

from actonce import Replica
from actonce.channels import Message
from actonce.channels.matrix import Matrix

WAIT_S = 90


def make_agent(account, allow):
    agent = new_agent("channel")
    matrix = Matrix(agent, account.url, account.token, allow=allow)

    @matrix.on_message
    async def answer(ctx, message: Message):
        history = ctx.conversation.list("history")
        history.append(message.text)
        await matrix.reply(ctx, message, f"heard {' '.join(history)}")

    @agent.task("remind")
    async def remind(ctx, room):
        await matrix.send(ctx, room, "reminder")

    return agent


async def notified(person, room, text):
    for _ in range(5 * WAIT_S):
        found = (await person.call("GET", "/notifications"))["notifications"]
        texts = [one["event"]["content"].get("body") for one in found if one["room_id"] == room]
        if text in texts:
            return
        await asyncio.sleep(0.2)
    raise AssertionError(f"no notification of {text!r}, only of {texts}")


async def check_channel(folder, synapse):
    for name in ("ann", "helper"):
        await synapse.register(name)
    ann, bot = await synapse.log_in("ann"), await synapse.log_in("helper")
    room = (await ann.call("POST", "/createRoom", json={"invite": [bot.user], "is_direct": True}))["room_id"]
    await ann.say(room, "first", 1)
    with contextlib.chdir(folder):
        async with Replica(make_agent(bot, room), name="a", data="channel", listen="127.0.0.1:0", new=True) as replica:
            await notified(ann, room, "heard first")

            request = {"msgtype": "m.key.verification.request", "body": "verify", "to": bot.user}
            await ann.call("PUT", f"/rooms/{quote(room)}/send/m.room.message/verify", json=request)
            await ann.say(room, "second", 2)
            await notified(ann, room, "heard first second")

            private = await upgrade(ann, room)
            await ann.call("POST", f"/rooms/{quote(private)}/invite", json={"user_id": bot.user})
            await ann.say(private, "third", 3)
            await notified(ann, private, "heard first second third")

            await ann.call("PUT", f"/rooms/{quote(private)}/state/m.room.join_rules", json={"join_rule": "public"})
            public = await upgrade(ann, private)
            async with asyncio.timeout(WAIT_S):
                while public not in (await bot.call("GET", "/joined_rooms"))["joined_rooms"]:  # noqa: ASYNC110
                    await asyncio.sleep(0.2)
            await replica.submit("remind", room)
            await notified(ann, public, "reminder")


async def upgrade(admin, room):
    return (await admin.call("POST", f"/rooms/{quote(room)}/upgrade", json={"new_version": "12"}))["replacement_room"]
