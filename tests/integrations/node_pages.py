"""Runs the scripts of `node_clients/`, which read and write lines of JSON."""

import asyncio
import json
import os
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

WAIT_S = 60


def find_node(*modules):
    program = shutil.which("node")
    check = ", ".join(f"require.resolve('{module}')" for module in ("@ag-ui/client", "ai", *modules))
    if program is None or subprocess.run([program, "-e", check], check=False).returncode:
        is_expected = os.environ.get("CI") and not os.environ.get("ACTONCE_WITHOUT_NODE")
        (pytest.fail if is_expected else pytest.skip)("node is not on the PATH, or the clients are not on NODE_PATH")
    return program


@asynccontextmanager
async def run_script(node, name, *arguments):
    command = (node, Path(__file__).parent / "node_clients" / name, *arguments)
    process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate(b"")


async def act(process, tab, action, **options):
    process.stdin.write(json.dumps({"tab": tab, "action": action, **options}).encode() + b"\n")
    return json.loads(await asyncio.wait_for(process.stdout.readline(), WAIT_S))
