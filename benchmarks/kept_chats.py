"""What the chats of `actonce init --web` take when they are kept: disk, the time to open one, and deletions.

python -m benchmarks.kept_chats [--turns 1000] [--stored 100000] [--replicas 3]

The unedited bot runs on real replicas, which start with `--stored` small turns of another kind in their archives. A
page sends the whole history with each message of 100 bytes. The model answers at once, with 1,000 bytes.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import click
import httpx

from actonce.core.user_keys import chat_key, user_prefix
from actonce.lab.mesh import ACTONCE, Mesh
from actonce.lab.processes import Network
from benchmarks.erasure import NAMES, write_journals
from benchmarks.starter.workload import ENVIRONMENT

SHORT_CHATS, SHORT_TURNS = 100, 10
PHOTO_BYTES = 3_000_000
OPENINGS = 9
SETTLE_S = 20.0
"""By then the finished turns are in the archive."""


def text_of(size: int) -> str:
    return random.randbytes(size // 2).hex()


async def serve_model(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer one request for a chat completion."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
    await reader.readexactly(int(head.partition("content-length:")[2].split()[0]))
    choice = {"index": 0, "delta": {"content": text_of(1_000)}, "finish_reason": "stop"}
    chunk = {"id": "c", "object": "chat.completion.chunk", "created": 0, "model": "m", "choices": [choice]}
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")
    writer.write(f"data: {json.dumps(chunk)}\n\ndata: [DONE]\n\n".encode())
    writer.close()


class Person:
    """A user with a page of the AI SDK."""

    def __init__(self, http: httpx.AsyncClient, token: str) -> None:
        self._http = http
        self._headers = {"authorization": f"Bearer {token}"}

    async def ask(self, method: str, path: str, body: object = None) -> httpx.Response:
        return (await self._http.request(method, path, json=body, headers=self._headers)).raise_for_status()

    async def chat(self, chat: str, turns: int, *, with_photo: bool = False) -> None:
        messages: list[dict[str, Any]] = []
        for number in range(turns):
            messages.append({"id": f"{number}", "role": "user", "parts": [{"type": "text", "text": text_of(100)}]})
            if with_photo and not number:
                url = f"data:image/jpeg;base64,{base64.b64encode(random.randbytes(PHOTO_BYTES)).decode()}"
                messages[0]["parts"].append({"type": "file", "mediaType": "image/jpeg", "url": url})
            lines = (await self.ask("POST", "/ai-sdk/reply", {"id": chat, "messages": messages})).text.splitlines()
            start, *chunks = (json.loads(line.removeprefix("data: ")) for line in lines if line.startswith("data: {"))
            text = "".join(chunk["delta"] for chunk in chunks if chunk["type"] == "text-delta")
            if len(text) != 1_000:
                raise click.ClickException(f"the bot did not pass on the model's answer: {chunks}")
            messages.append({"id": start["messageId"], "role": "assistant", "parts": [{"type": "text", "text": text}]})

    async def open(self, chat: str, *, limit: int) -> None:
        page = (await self.ask("GET", f"/ai-sdk/reply/{chat}/messages?limit={limit}")).json()
        if len(page["messages"]) != 2 * limit:
            raise click.ClickException(f"{limit} turns have {len(page['messages'])} messages")


async def seconds_of(work: Awaitable[object]) -> float:
    began = time.perf_counter()
    await work
    return time.perf_counter() - began


def summary(times_s: list[float]) -> str:
    return (
        f"{statistics.median(times_s) * 1000:,.0f} / {max(times_s) * 1000:,.0f} ms (median / longest of {len(times_s)})"
    )


async def report_disk(mesh: Mesh, what: str, count: int, work: Awaitable[object]) -> None:
    """Print how the first replica's folder grows, without the write-ahead log, whose size is bounded."""

    def disk_bytes() -> int:
        files = (path for path in mesh.replicas[0].data.rglob("*") if not path.name.endswith("-wal"))
        return sum(path.stat().st_blocks * 512 for path in files)

    before = disk_bytes()
    await work
    await asyncio.sleep(SETTLE_S)
    click.echo(f"Disk of one replica for {what}: {(disk_bytes() - before) / count / 1000:,.1f} KB")


async def report_deletions(http: httpx.AsyncClient, ada: Person, bob: Person) -> None:
    """Time Bob's turns, first alone and then from Ada's first deletion until the end of the purge."""

    async def delete() -> None:
        for number in range(SHORT_CHATS):
            await ada.ask("DELETE", f"/chat/reply/{number}")
        while (await http.get(f"/erasures/{last}")).json()["pending"]:  # noqa: ASYNC110
            await asyncio.sleep(0.2)

    async def turns_during(work: Awaitable[object]) -> str:
        working = asyncio.create_task(seconds_of(work))
        times_s = []
        while not working.done():
            times_s.append(await seconds_of(bob.chat(text_of(16), 1)))
            await asyncio.sleep(0.1)
        return f"{summary(times_s)} in {working.result():.0f} s"

    last = f"reply/{chat_key('reply', user_prefix('ada'), str(SHORT_CHATS - 1))}"
    click.echo(f"Another user's turn: {await turns_during(asyncio.sleep(SETTLE_S / 2))}")
    click.echo(f"The same while {SHORT_CHATS} chats are deleted and purged: {await turns_during(delete())}")


async def measure(folder: Path, turns: int, stored: int, replicas: int) -> None:
    async with await asyncio.start_server(serve_model, "127.0.0.1", 0) as model:
        environment = ENVIRONMENT | {
            "OPENAI_BASE_URL": f"http://127.0.0.1:{model.sockets[0].getsockname()[1]}/v1",
            "PYTHONPATH": os.pathsep.join(filter(None, [str(folder / "project"), os.environ.get("PYTHONPATH")])),
        }
        async with (
            Mesh(folder, Network.local(replicas), "app.bot:agent", environment) as mesh,
            httpx.AsyncClient(base_url=f"http://{mesh.replicas[0].address}", trust_env=False, timeout=120) as http,
        ):
            minted = [await http.post("/user-tokens", json={"kind": "reply", "user": one}) for one in ("ada", "bob")]
            ada, bob = (Person(http, response.json()["token"]) for response in minted)

            async def short_chats() -> None:
                for number in range(SHORT_CHATS):
                    await ada.chat(str(number), SHORT_TURNS)

            await report_disk(mesh, f"a turn, in chats of {SHORT_TURNS}", SHORT_CHATS * SHORT_TURNS, short_chats())
            await report_disk(mesh, f"a turn, in a chat of {turns:,}", turns, ada.chat("long", turns))
            photo_chat = ada.chat("photo", SHORT_TURNS, with_photo=True)
            await report_disk(mesh, f"{SHORT_TURNS} turns with a photo of {PHOTO_BYTES // 1000:,} KB", 1, photo_chat)
            for limit in sorted({min(100, turns), turns}):
                times_s = [await seconds_of(ada.open("long", limit=limit)) for _ in range(OPENINGS)]
                click.echo(f"Reading {limit:,} of that chat's turns, beside {stored:,} others: {summary(times_s)}")
            times_s = [await seconds_of(ada.ask("GET", "/chat/reply")) for _ in range(OPENINGS)]
            click.echo(f"Listing 100 chats: {summary(times_s)}")
            await report_deletions(http, ada, bob)


@click.command()
@click.option("--turns", type=click.IntRange(1, 3_000), default=1_000, show_default=True, help="Of the long chat.")
@click.option("--stored", type=click.IntRange(10), default=100_000, show_default=True, help="Turns in the archive.")
@click.option("--replicas", type=click.IntRange(1, len(NAMES)), default=3, show_default=True)
def main(turns: int, stored: int, replicas: int) -> None:
    """Print the figures."""
    with tempfile.TemporaryDirectory() as name:
        subprocess.run([*ACTONCE, "init", "--web", "project"], cwd=name, check=True, capture_output=True)
        write_journals(Path(name), 10, stored, agent="assistant", names=NAMES[:replicas])
        asyncio.run(measure(Path(name), turns, stored, replicas))


if __name__ == "__main__":
    main()
