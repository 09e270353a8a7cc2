"""Several users of a project's bot, on a real replica."""

import asyncio
import time
from unittest.mock import patch

import httpx
from tests.plugins.harness_start import START

from actonce import Replica


def say_as_users(agent, *users):
    """Let each user in turn begin a new chat, and return the answers as the page loads them."""

    async def say(replica, user, chat):
        headers = {"Authorization": f"Bearer {await replica.user_token('reply', user)}"}
        message = {"id": "m", "role": "user", "parts": [{"type": "text", "text": "Hello"}]}
        async with httpx.AsyncClient(base_url=f"http://{replica.address}", headers=headers, timeout=60) as http:
            (await http.post("/ai-sdk/reply", json={"id": chat, "messages": [message]})).raise_for_status()
            return (await http.get(f"/ai-sdk/reply/{chat}/messages")).json()["messages"][-1]

    async def serve():
        async with Replica(agent, name="a", data="a", listen="127.0.0.1:0", new=True) as replica:
            await replica.settled()
            return [await say(replica, user, f"chat-{number}") for number, user in enumerate(users)]

    real_time = time.time
    shift_s = START.timestamp() - real_time()
    with patch.object(time, "time", lambda: real_time() + shift_s):  # at midnight, the daily limits would begin anew
        return asyncio.run(serve())
