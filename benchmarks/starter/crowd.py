"""Many people on the generated app, with real processes.

python -m benchmarks.starter.crowd [--people 500] [--seconds 30] [--runs 1]

The unedited bot runs on three replicas, as in its Compose file. This process plays the people and the model.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import tempfile
import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import AsyncExitStack, nullcontext, suppress
from functools import partial
from pathlib import Path

import click
import h11

from actonce.lab.bench.chats.crowd import FINISH_LIMIT_S, PAUSE_S, RETRY_PAUSE_S
from actonce.lab.bench.chats.run import DURATION_S, allow_connections
from actonce.lab.bench.figures import rank
from actonce.lab.bench.speed import spreads
from actonce.lab.mesh import Mesh
from actonce.lab.processes import Network
from actonce.lab.wire import READ_BYTES
from benchmarks.rivals.servers import cpu_s
from benchmarks.starter.page import Page, count_reminders, read_json
from benchmarks.starter.workload import ENVIRONMENT, FIRST_TOKEN_S, Model, expect, is_purchase, write_project
from benchmarks.tables import spread, table

PEOPLE = 500
REPLICAS = 3
PIECES = 20
CONNECTIONS_PER_PERSON = 4
"""For the answer, the chat's changes, the list of chats, and the model."""
HEADS = (
    "people",
    "tabs",
    "added to the first token, p50 s",
    "p99 s",
    "replicas' CPU a turn, ms",
    "CPU of the people and the model, ms",
    "turns",
    "failed runs",
)


class Browser:
    """The kept connections of one person to one replica. They cost a fraction of a general client's CPU."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
        self.headers = [("Host", address), ("Content-Type", "application/json")]

    async def request(self, method: str, target: str, body: object) -> AsyncGenerator[bytes]:
        """A `Request`. Like the browser module, it asks again while the replica is overloaded."""
        content = b"" if body is None else json.dumps(body).encode()
        head = h11.Request(method=method, target=target, headers=[*self.headers, ("Content-Length", str(len(content)))])
        while True:
            reader, writer = await self._connection()
            http = h11.Connection(h11.CLIENT)
            writer.write(b"".join(http.send(one) or b"" for one in (head, h11.Data(content), h11.EndOfMessage())))
            try:
                status = await _read_status(http, reader)
                if status not in (None, 429, 503):
                    expect(f"the status of {method} {target}", status, 200)
                    while isinstance(event := await _read_event(http, reader), h11.Data):
                        yield bytes(event.data)
                    return
            finally:
                if http.their_state is h11.DONE:
                    self._idle.append((reader, writer))
                else:
                    writer.close()
            if status is not None:
                await asyncio.sleep(RETRY_PAUSE_S)

    async def _connection(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self._idle:
            reader, writer = self._idle.pop()
            if not reader.at_eof():
                return reader, writer
            writer.close()
        host, _, port = self._address.rpartition(":")
        return await asyncio.open_connection(host, int(port))

    def close(self) -> None:
        for _, writer in self._idle:
            writer.close()


async def _read_event(http: h11.Connection, reader: asyncio.StreamReader) -> object:
    while (event := http.next_event()) is h11.NEED_DATA:
        http.receive_data(await reader.read(READ_BYTES))
    return event


async def _read_status(http: h11.Connection, reader: asyncio.StreamReader) -> int | None:
    """Return None if the replica has just closed the connection, as it does with an idle one."""
    with suppress(ConnectionError, h11.RemoteProtocolError):
        if isinstance(event := await _read_event(http, reader), h11.Response):
            return event.status_code
    return None


async def serve_model(model: Model, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer the requests of one connection."""
    with suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):  # the last when a run ends
        while head := (await reader.readuntil(b"\r\n\r\n")).decode().lower():
            body = await reader.readexactly(int(head.partition("content-length:")[2].split()[0]))
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n")
            async for event in model.stream(body):
                writer.write(b"%x\r\n%s\r\n" % (len(event), event))
                await writer.drain()
            writer.write(b"0\r\n\r\n")
    writer.close()


async def chat(page: Page, duration_s: float, *, watched: bool) -> None:
    """Take at least one turn, and go on with pauses until the time is over."""
    ends = time.monotonic() + duration_s
    pauses = random.Random(page.person)
    await asyncio.sleep(pauses.uniform(0, min(2 * PAUSE_S, duration_s)))
    async with page.watching() if watched else nullcontext():
        while not page.turns or time.monotonic() < ends:
            await page.take_turn()
            await asyncio.sleep(min(pauses.uniform(0, 2 * PAUSE_S), ends - time.monotonic()))


async def measure(folder: Path, people: int, duration_s: float, *, watched: bool) -> dict[str, float]:
    """Let the people chat with a new project in this folder, check what they have done, and return the figures."""
    write_project(folder / "project")
    model = Model(PIECES)
    orders = folder / "orders.jsonl"
    async with AsyncExitStack() as stack:
        server = await asyncio.start_server(partial(serve_model, model), "127.0.0.1", 0, backlog=people)
        stack.callback(server.close)
        environment = {
            **ENVIRONMENT,
            "OPENAI_BASE_URL": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/v1",
            "no_proxy": "127.0.0.1",
            "ORDERS_FILE": str(orders),
            "PYTHONPATH": os.pathsep.join(filter(None, [str(folder / "project"), os.environ.get("PYTHONPATH")])),
        }
        mesh = Mesh(folder, Network.local(REPLICAS), "app.bot:agent", environment, ["--slots=auto"])
        await stack.enter_async_context(mesh)

        async def open_page(person: int) -> Page:
            browser = Browser(mesh.replicas[person % REPLICAS].address)
            stack.callback(browser.close)
            minted = await read_json(browser.request, "POST", "/user-tokens", {"kind": "reply", "user": f"{person}"})
            browser.headers.append(("Authorization", f"Bearer {minted['token']}"))
            return Page(browser.request, person, PIECES)

        def replicas_cpu_s() -> float:
            return sum(cpu_s(replica.child.process.pid) for replica in mesh.replicas)

        first = [await open_page(people + number) for number in range(4 * REPLICAS)]
        await asyncio.gather(*(page.take_turn() for page in first))  # a replica's first call of the model imports much
        pages = [await open_page(person) for person in range(people)]
        before_s, own_before_s = replicas_cpu_s(), time.process_time()
        async with asyncio.timeout(duration_s + FINISH_LIMIT_S), asyncio.TaskGroup() as group:
            for page in pages:
                group.create_task(chat(page, duration_s, watched=watched))
        used_s, own_s = replicas_cpu_s() - before_s, time.process_time() - own_before_s
        operator = Browser(mesh.replicas[0].address)
        stack.callback(operator.close)
        _check([*first, *pages], model, orders, await count_reminders(operator.request))
    added_s = [took_s - 2 * FIRST_TOKEN_S for page in pages for took_s in page.first_token_s]
    return {
        "added_p50_s": rank(added_s, 0.5),
        "added_p99_s": rank(added_s, 0.99),
        "cpu_ms": used_s / len(added_s) * 1000,
        "own_cpu_ms": own_s / len(added_s) * 1000,
        "turns": len(added_s),
    }


def _check(pages: Sequence[Page], model: Model, orders: Path, reminders: int) -> None:
    turns = sum(page.turns for page in pages)
    model.check(turns)
    buyers = Counter(f"{one.person}" for one in pages for number in range(one.turns) if is_purchase(one.person, number))
    ordered = Counter(json.loads(line)["body"]["user"] for line in orders.read_text().splitlines())
    expect("the orders by user", ordered, buyers)
    expect("reminders", reminders, turns - buyers.total())


def measured(
    people: Sequence[int], *, runs: int, say: Callable[[str], None], duration_s: float = DURATION_S
) -> list[str]:
    """Return the table. A visible tab also follows its chat's changes, and refreshes its list of chats."""
    allow_connections(CONNECTIONS_PER_PERSON * max(people))
    rows = []
    for count in people:
        for tabs in ("hidden", "visible"):
            results: list[dict[str, float]] = []
            failures: list[str] = []
            for run in range(runs):
                say(f"generated app, run {run + 1}: {count:,} people, {tabs} tabs")
                try:
                    with tempfile.TemporaryDirectory(prefix="starter-") as folder:
                        results.append(asyncio.run(measure(Path(folder), count, duration_s, watched=tabs == "visible")))
                except* (click.ClickException, OSError, h11.ProtocolError) as errors:
                    failures.append(_reason(errors))
                    say(failures[-1])
            rows.append((f"{count:,}", tabs, *_cells(results), "; ".join(failures) or "0"))
    return table(HEADS, rows)


def _reason(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return _reason(error.exceptions[0])
    return f"answers took over {FINISH_LIMIT_S:g} s" if isinstance(error, TimeoutError) else str(error)[:200]


def _cells(results: list[dict[str, float]]) -> list[str]:
    if not results:
        return ["-"] * 5
    found = spreads(results)
    return [
        spread(found, "added_p50_s", 3),
        spread(found, "added_p99_s", 3),
        spread(found, "cpu_ms", 1),
        f"{found['own_cpu_ms']:.1f}",
        f"{found['turns']:,.0f}",
    ]


@click.command()
@click.option("--people", type=click.IntRange(1), default=PEOPLE, show_default=True)
@click.option("--seconds", type=click.FloatRange(0), default=DURATION_S, show_default=True)
@click.option("--runs", type=click.IntRange(1), default=1, show_default=True)
def main(people: int, seconds: float, runs: int) -> None:
    """Print the table."""
    click.echo("\n".join(measured([people], runs=runs, say=partial(click.echo, err=True), duration_s=seconds)))


if __name__ == "__main__":
    main()
