"""Runs the guide for two machines and a witness as it is written, on real processes in namespaces.

Exit status: 0, 1 for any violation, or 75 if this machine cannot make the namespaces.

    python -m tests.lab.machines [--size 10] [--python VENV/bin/python] [--folder DIR]

Each machine has its own network and process table, the witness has no `bot.py`, and nobody can dial the laptop. The
faults are sleep, cuts, lost disks and a power failure. The relay keeps duplicates. It must see each reply and digest
once, all notes in the last digest, and never more than the rate limit, which the server must reach while the laptop
sleeps.

The trial takes about seven minutes. It needs what the fault lab needs, and `unshare`, `mount` and `openssl`. `--size`
multiplies the messages, and `--python` chooses another installation of Actonce.
"""

import argparse
import asyncio
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import httpx
from tests.lab.__main__ import NOT_RUN
from tests.lab.machines import guide
from tests.lab.machines.stage import HOSTS, UNSHARE, WAIT_S, Stage
from tests.lab.machines.trial import Trial
from tests.lab.namespaces import Unavailable, isolate, nodes

from actonce.lab.processes import ChildFailed


async def run(stage, size):
    """Return the violations of one trial."""
    async with stage, httpx.AsyncClient(trust_env=False, timeout=WAIT_S) as client:
        trial = Trial(stage, client, size)
        try:
            await trial.run()
        except ChildFailed as failure:
            trial.violations.append(str(failure))
    replies, digests = guide.replies(trial.posts), guide.digests(trial.posts)
    print(f"The relay saw {len(trial.said)} messages, {len(replies)} replies and {len(digests)} digests.")
    print(f"At most {guide.busiest_window(replies)} replies came within {guide.WINDOW_S} s.")
    return trial.violations + guide.violations(trial.said, trial.posts)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.lab.machines", description=__doc__)
    parser.add_argument("--size", type=int, default=1, help="multiplies the messages that are sent during each fault")
    parser.add_argument("--python", type=Path, default=sys.executable, help="of an environment that has Actonce")
    parser.add_argument("--folder", type=Path, help="a new folder, in which logs and journals stay")
    options = parser.parse_args()
    if options.size < 1:
        parser.error("--size must be at least 1")
    if not options.python.with_name("actonce").exists():
        parser.error(f"there is no command actonce beside {options.python}")
    sys.stdout.reconfigure(line_buffering=True)
    try:
        isolate()
        hosts = nodes(len(HOSTS))
        subprocess.run([*UNSHARE, "true"], check=True)
    except (Unavailable, FileNotFoundError, subprocess.CalledProcessError) as error:
        print(f"NOT RUN: this machine does not let us make namespaces: {error}")
        return NOT_RUN

    folder = (options.folder or Path(tempfile.mkdtemp(prefix="actonce-machines-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    violations = asyncio.run(run(Stage(folder, hosts, options.python.absolute()), options.size))
    for violation in violations[:50]:
        print(f"WRONG: {violation}")
    if violations or options.folder:
        print(f"The logs are in {folder}.")
    else:
        shutil.rmtree(folder)
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
