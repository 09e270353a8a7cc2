"""Run the handlers `*.py` of the current folder at once, on whichever release is on the import path.

Each argument is `MODE:NAME`. It runs a replica on the data folder NAME, and adds what happened to `NAME.json`.

    straight      nothing fails, and nothing is unloaded
    interrupted   each handler fails once, and is unloaded in its waits
    begin         as straight, but the replica stops once each handler waits to be handed over
"""

import asyncio
import json
import os
import random
import sys
import time
from contextlib import nullcontext, suppress
from dataclasses import dataclass, fields
from datetime import date
from decimal import Decimal
from pathlib import Path

from pydantic import BaseModel, Field, SecretStr

import actonce

SLEEP_S = 0.3
WAIT_S = 60
FILLERS = ("Thinking", "Working", "Hold on")


class Run:
    """One argument. `actions` and `steps` have a list for each task."""

    def __init__(self, mode, name):
        self.mode = mode
        self.name = name
        self.file = Path(f"{name}.json")
        earlier = json.loads(self.file.read_text()) if self.file.exists() else {}
        is_named = "KIT_UPGRADED" in os.environ and not earlier
        self.key_prefix = "programs/" if is_named else ""
        """The keys of a task begin with the agent's name, unless an earlier release has begun it."""
        self.actions = earlier.get("actions", {})
        self.steps = earlier.get("steps", {})
        self.starts = 0
        self.failed = set()
        self.paused = set()
        self.randoms = {}


def record(lists, task, *words):
    """Returns how often the task has done this. All fillers count as the same text."""
    line = " ".join("(filler)" if word in FILLERS or str(word).startswith("clock ") else str(word) for word in words)
    lists.setdefault(task, []).append(line)
    return f"{line} {lists[task].count(line)}"


def effect_id(key):
    assert key.startswith(run.key_prefix), key
    return key.removeprefix(run.key_prefix)


# What handlers call


def clock():
    """Never the same twice. Steps whose inputs recur in another order are a loop over a set, to replay."""
    return f"clock {time.time_ns()}"


def filler(ctx):
    return run.randoms.setdefault(ctx.task, random.Random(f"{ctx.task} {run.mode}")).choice(FILLERS)


def varying(ctx):
    """The upgrade step of 1.0. It is made here, so that the handlers' own source stays as it was stored."""
    return ctx.may_differ() if "KIT_UPGRADED" in os.environ else nullcontext()


def fail_once(ctx):
    if run.mode == "interrupted" and ctx.task not in run.failed:
        run.failed.add(ctx.task)
        raise ConnectionError("503")


async def pause(ctx):
    """Release 0.1.0 has no durable wait."""
    if run.mode == "begin":
        run.paused.add(ctx.task)
        await asyncio.Event().wait()


async def think(task, prompt, seconds=0):
    """Its result shows if it ran again, or went to another call."""
    await asyncio.sleep(seconds)
    return record(run.steps, task, prompt)


async def refuse():
    raise LookupError("not found")


async def pay(task, what):
    return record(run.actions, task, "effect", effect_id(actonce.idempotency_key()), what)


@dataclass
class Quote:
    price: Decimal


class Event(BaseModel):
    day: date
    token: SecretStr | None = Field(None, exclude=True)


async def quote(number) -> Quote:
    return Quote(Decimal("0.10") * number)


async def book(number) -> Event:
    return Event(day=date(2030 + number, 1, 1))


async def move(number) -> Event:
    return Event(day=date(2030, 1, 1), token="secret").model_copy(update={"day": f"{2030 + number}-02-02"})


async def room(body, key):
    record(run.actions, body[0], "post", effect_id(key), *body[1:])
    return effect_id(key)


async def child(ctx, payload):
    record(run.actions, ctx.task, "child", payload)
    if payload is None:
        await refuse()
    return ctx.task


# The replica


def make_agent(files):
    agent = actonce.Agent("programs")
    agent.sink("room", actonce.CallableSink(room))
    agent.task("child", retries=0)(child)
    for file in files:
        scope = dict(globals())
        exec(compile(file.read_text(), str(file), "exec"), scope)
        agent.task(file.stem, retries=2, timeout=None)(scope["handler"])
    return agent


def make_settings():
    wanted = {
        "slots": 500,
        "drain_s": 0.2,
        "retry_wait_s": 0.01,
        "submit_timeout_s": WAIT_S,
        "start_alone_after_s": 1.0,
        "unload_after_s": 0.01 if run.mode == "interrupted" else WAIT_S,
    }
    return actonce.Settings(**{one.name: wanted[one.name] for one in fields(actonce.Settings) if one.name in wanted})


async def is_waiting(replica, task):
    waits = (await replica.explain(task)).get("waiting_for") or ()
    return task in run.paused or any(wait["name"] == "go" for wait in waits)


async def drive(replica, file):
    kind = file.stem
    task = f"{kind}/1"
    handle = await replica.submit(kind, None, key="1")
    if run.mode == "begin":
        while not await is_waiting(replica, task):  # noqa: ASYNC110 - no release has an event for it
            await asyncio.sleep(0.2)
        return
    if '"go"' in file.read_text():
        with suppress(actonce.WrongState):  # it is over already
            await handle.signal("go", "yes")
    try:
        record(run.actions, task, "result", await handle.result(WAIT_S))
    except (actonce.TaskFailed, TimeoutError) as error:
        record(run.actions, task, "error", repr(error))


async def main(files):
    options = {"name": "a", "data": run.name, "new": not run.file.exists(), "settings": make_settings()}
    async with actonce.Replica(make_agent(files), listen="127.0.0.1:0", advertise="", **options) as replica:
        await asyncio.gather(*(drive(replica, file) for file in files))
    report = {"source": actonce.__file__, "actions": run.actions, "steps": run.steps, "starts": run.starts}
    run.file.write_text(json.dumps(report, indent=1))


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        run = Run(*argument.split(":"))
        asyncio.run(main(sorted(Path().glob("*.py"))))
