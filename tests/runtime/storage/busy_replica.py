"""A replica that works and copies its own folder until it is killed: `busy_replica.py FOLDER OUTPUT`.

It prints a line once it runs, and writes the id of each finished task to OUTPUT.
"""

import asyncio
import os
import shutil
import sys
from contextlib import suppress

from actonce import Agent, Replica

agent = Agent("kevin")


@agent.task("echo")
async def echo(ctx, text):
    return await ctx.step("upper", str.upper, text)


def start(folder):
    return Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True)


async def keep_working(replica, output):
    while True:
        task = await replica.submit("echo", os.urandom(500).hex())
        await task.result()
        print(task.id, file=output, flush=True)


async def keep_copying(folder):
    while True:
        with suppress(shutil.Error):  # a file has gone meanwhile
            await asyncio.to_thread(shutil.copytree, folder, f"{folder}-copy", dirs_exist_ok=True)


async def main(folder, output):
    async with start(folder) as replica:
        print("running", flush=True)
        await asyncio.gather(keep_copying(folder), *(keep_working(replica, output) for _ in range(8)))


if __name__ == "__main__":
    with open(sys.argv[2], "w") as file:
        asyncio.run(main(sys.argv[1], file))
