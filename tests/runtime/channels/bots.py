"""Bots on a replica in this process, with the real libraries against loopback services."""

import asyncio
import contextlib
import queue
import threading

import httpx
import pytest
from tests.agents import new_agent

from actonce import Replica, SyncClient
from actonce.channels import Message


class Operator(SyncClient):
    def __init__(self, address):
        super().__init__(address)
        self.url = f"http://{address}"

    def tasks(self, **query):
        return httpx.get(f"{self.url}/tasks", params=query, trust_env=False, timeout=90).json()

    def retry(self, task):
        httpx.post(f"{self.url}/retry/{task}", json={}, trust_env=False, timeout=90).raise_for_status()


def only(*names):
    return pytest.mark.parametrize("server", names, indirect=True)


def echo(server, **options):
    agent = new_agent("bot")
    channel = server.declare(agent, **options)

    @channel.on_message
    async def answer(ctx, message: Message):
        await channel.reply(ctx, message, f"{ctx.conversation.key} {message.text}")

    return agent


@contextlib.contextmanager
def running(agent, folder, **options):
    """A replica in a thread of its own. Yields a client."""
    addresses = queue.Queue()
    stop = threading.Event()

    async def run():
        new = not folder.exists()
        async with Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=new, **options) as replica:
            addresses.put(replica.address)
            await asyncio.to_thread(stop.wait)

    thread = threading.Thread(target=asyncio.run, args=(run(),))
    thread.start()
    try:
        with Operator(addresses.get(timeout=90)) as client:
            yield client
    finally:
        stop.set()
        thread.join()


def ask(server, chat, text, **fields):
    """Say something, and wait for its echo."""
    message = server.say(chat, text, **fields)
    server.until(lambda: any(post.endswith(text.split()[-1]) for post in server.texts(chat)))
    return message


def said(server, chat):
    return [text.split()[-1] for text in server.texts(chat)]
