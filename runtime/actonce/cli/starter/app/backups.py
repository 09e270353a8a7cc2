"""The work of backup.sh and restore.sh, in a container that has all volumes. A backup passes through stdout or stdin.

It is a .tar.gz with one replica's journal and the shop's orders.
"""

import argparse
import asyncio
import gzip
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tarfile
import zlib
from collections.abc import AsyncIterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import httpx

from actonce import Agent, Replica
from app import shop

VOLUMES = Path(os.environ["VOLUMES"])
JOURNALS = {name: VOLUMES / name / "data" for name in ("a", "b", "c")}
CHATS, ORDERS = "chats.actonce", "shop.db"


def load_agent() -> Agent:
    """Import the bot. A backup does not, so that neither a fault nor a print in it can spoil one."""
    from app.bot import agent

    return agent


def save(folder: Path) -> None:
    """Copy the journal of a ready replica, since any other may be far behind."""
    addresses = os.environ["ACTONCE_AT"].split(",")
    for data, address in zip(JOURNALS.values(), addresses, strict=True):
        if is_ready(address) and journal("backup", folder / CHATS, f"--data={data}"):
            break
    else:
        sys.exit("No replica is ready and has a whole journal, so there is no backup. ./deploy.sh starts them.")
    # Second, so that it has every order that the chats confirm.
    with shop.transaction() as database, closing(sqlite3.connect(folder / ORDERS)) as copy:
        database.backup(copy)
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|gz") as archive:
        for name in (CHATS, ORDERS):
            archive.add(folder / name, name)


def is_ready(address: str) -> bool:
    try:
        return httpx.get(f"http://{address}/readyz", trust_env=False).is_success
    except httpx.TransportError:
        return False


def journal(*arguments: object) -> bool:
    """Run `actonce journal`, and return whether it has succeeded. If not, it has said why."""
    command = [sys.executable, "-m", "actonce", "journal", *map(str, arguments)]
    return subprocess.call(command, stdout=subprocess.DEVNULL) == 0


def unpack(folder: Path) -> list[tuple[int, str, str]]:
    """Verify the backup on stdin, and make the journal `data` from it. Returns its orders."""
    try:
        with gzip.open(sys.stdin.buffer) as stream, tarfile.open(fileobj=stream, mode="r|") as archive:
            for member in archive:
                if member.name in (CHATS, ORDERS) and (content := archive.extractfile(member)):
                    with (folder / member.name).open("wb") as file:
                        shutil.copyfileobj(content, file)
            stream.read()  # the checksum is at its end
        with closing(sqlite3.connect(folder / ORDERS)) as copy:
            orders = copy.execute("SELECT id, key, body FROM orders").fetchall()
    except (gzip.BadGzipFile, EOFError, zlib.error, tarfile.TarError, sqlite3.Error) as error:
        sys.exit(f"This is not a whole file from backup.sh ({error}), so nothing was restored.")
    if not journal("import", folder / CHATS, f"--data={folder / 'data'}", f"--agent={load_agent().name}", "--name=a"):
        sys.exit("The chats of this backup cannot be read, so nothing was restored.")
    return orders


def restore(folder: Path) -> None:
    """Replace the journals, and add the orders that the shop lacks. All other services must be stopped."""
    orders = unpack(folder)
    asyncio.run(hold_back(folder / "data"))
    with shop.transaction() as database:
        for number, key, body in orders:
            database.execute("INSERT OR IGNORE INTO orders (id, key, body) VALUES (?, ?, ?)", (number, key, body))
        for _, key, body in orders:  # those whose number a later order has taken
            database.execute("INSERT OR IGNORE INTO orders (key, body) VALUES (?, ?)", (key, body))
    for data in JOURNALS.values():
        if data.exists():
            shutil.rmtree(data)
    (folder / "data").rename(JOURNALS["a"])  # the others copy it when they start


async def hold_back(data: Path) -> None:
    """Keep what may have run since the backup from running again, and print how to let each one run.

    A witness founds the new mesh, because it runs no task and no schedule.
    """
    async with Replica(load_agent(), name="a", data=data, listen="127.0.0.1:0", new=True, witness=True) as replica:
        for task in [task async for task in unfinished_tasks(replica)]:
            if not waits_for_a_person(task):
                await replica.cancel(task["task"])
                report(f"Cancelled a task of {task['submitted']}", "dead", "retry", task["task"])
        for one in [one async for one in overdue_schedules(replica)]:
            await replica.pause_schedule(one["name"], conversation=one["conversation"])
            owner = [f"--conversation={one['conversation']}"] if one["conversation"] else []
            what = f"Paused the {one['kind']} {json.dumps(one['payload'])}, due at {one['next']}"
            report(what, "schedules", "resume", one["name"], *owner)


async def unfinished_tasks(replica: Replica) -> AsyncIterator[dict[str, Any]]:
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", timeout=None, trust_env=False) as http:
        for state in ("open", "held", "running", "waiting"):
            url = f"/tasks?state={state}"
            while url:
                page = (await http.get(url)).raise_for_status()
                for task in page.json():
                    yield task
                url = page.links.get("next", {}).get("url", "")


def waits_for_a_person(task: dict[str, Any]) -> bool:
    waits = task["waiting_for"]
    return bool(waits) and all(wait["type"] in ("signal", "message") and not wait["until"] for wait in waits)


async def overdue_schedules(replica: Replica) -> AsyncIterator[dict[str, Any]]:
    after = ""
    while page := await replica.schedules(after=after):
        for one in page:
            if one["next"] and one["missed"] != "skip" and datetime.fromisoformat(one["next"]) <= datetime.now(UTC):
                yield one
        after = page[-1]["cursor"]


def report(what: str, *cure: str) -> None:
    print(f"{what}. It may have run since the backup. To run it:\n  docker compose exec a actonce {shlex.join(cure)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["save", "check", "restore", "list"])
    action = parser.parse_args().action
    if action == "list":
        print(*(name for name, data in JOURNALS.items() if any(data.glob("*"))))
        return
    # A restored journal is made in its volume, so that it appears there whole or not at all.
    with TemporaryDirectory(dir=JOURNALS["a"].parent if action == "restore" else None) as folder:
        {"save": save, "check": unpack, "restore": restore}[action](Path(folder))


if __name__ == "__main__":
    main()
