"""A pair of real replicas with a real tie-breaker, in the network namespaces of the fault lab.

    python -m tests.lab.pair [--short] [--store postgres|etcd|nats]... [--rate 10] [--folder DIR]

With each store, and under load, each replica in turn is killed, frozen, and cut off from both its peer and the store.
Then the two are cut off from each other, while both reach the store. `--short` has one kill, one freeze and that cut.

The feed is always reachable and keeps duplicates. It must get exactly one post for each message. Before the faults,
turns must run without a request to the store. For each fault, the lab prints when new work began again, and when the
last of the loser's running tasks did. The targets are 2 s and 3.5 s. It fails only at 10 s, as the machine may be busy.

Exit status: 0, 1 for any violation, and 75 if this machine lacks namespaces or a store. `ACTONCE_LAB_PLANT=unguarded`
plants a bug, which the lab must find.
"""

import argparse
import asyncio
import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

import pytest
from tests.lab.__main__ import NOT_RUN
from tests.lab.namespaces import Unavailable, isolate, nodes
from tests.lab.pair.stage import HOSTS, PairStage
from tests.lab.pair.story import ALL_FAULTS, SOME_FAULTS, Story
from tests.runtime.locks.postgres_servers import Postgres
from tests.runtime.locks.servers import etcd_server, nats_server, running

from actonce.core.errors import ActonceError

STORES = {"postgres": Postgres, "etcd": etcd_server, "nats": nats_server}


async def play(stage, faults, rate):
    story = Story(stage, rate)
    try:
        async with stage:
            await story.run(faults)
    except* ActonceError as failures:
        story.violations += [str(failure) for failure in failures.exceptions]
    return story


def try_store(name, folder, hosts, options):
    """Return the violations."""
    print(f"lab: a pair with {name}", flush=True)
    folder.mkdir(parents=True)
    faults = SOME_FAULTS if options.short else ALL_FAULTS
    with running(STORES[name](folder)) as store:
        story = asyncio.run(play(PairStage(folder, hosts, store), faults, options.rate))
    for violation in story.violations[:50]:
        print(f"lab: WRONG: {violation}")
    print(json.dumps({"store": name, **story.facts, "violations": len(story.violations)}), flush=True)
    return story.violations


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.lab.pair", description=__doc__.partition("\n")[0])
    parser.add_argument("--short", action="store_true", help="three faults instead of seven")
    parser.add_argument("--store", action="append", choices=STORES, help="by default all, one after the other")
    parser.add_argument("--rate", type=float, default=10.0, help="messages a second, each to both replicas")
    parser.add_argument("--folder", type=Path, help="where journals and logs stay; else they go when nothing was wrong")
    options = parser.parse_args()
    is_root = os.getuid() == 0
    try:
        isolate()
        hosts = nodes(HOSTS)
    except Unavailable as error:
        print(f"lab: NOT RUN: this machine does not let us make network namespaces: {error}")
        return NOT_RUN
    folder = options.folder or Path(tempfile.mkdtemp(prefix="actonce-pair-"))
    violations = []
    status = 0
    for name in options.store or STORES:
        try:
            if name == "postgres" and not is_root:
                raise Unavailable("in a user namespace we are root alone, and PostgreSQL refuses to run as root")
            violations += try_store(name, folder / name, hosts, options)
        except (Unavailable, pytest.skip.Exception) as error:
            print(f"lab: NOT RUN with {name}: {error}")
            status = NOT_RUN
    if violations:
        print(f"lab: the logs are in {folder}")
        return 1
    if options.folder is None:
        shutil.rmtree(folder)
    return status


if __name__ == "__main__":
    sys.exit(main())
