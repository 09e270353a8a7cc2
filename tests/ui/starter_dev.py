"""The project of `actonce init --web`, started by its own dev.py."""

import os
import re
import runpy
import sys
from contextlib import contextmanager
from pathlib import Path

from click.testing import CliRunner
from tests.integrations.node_pages import find_node
from tests.marks import require
from tests.processes import Process
from tests.release.program import CURRENT

from actonce.cli.main import commands


def write_project(folder):
    """With the packages of the tests, marked as installed."""
    require("openai")
    find_node()
    assert CliRunner().invoke(commands, ["init", "--web", str(folder)]).exit_code == 0
    python = folder / ".venv" / "bin" / "python"
    python.parent.mkdir(parents=True)
    python.write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    python.chmod(0o755)
    modules = folder / "web" / "node_modules"
    modules.mkdir()
    for package in Path(os.environ["NODE_PATH"]).iterdir():
        (modules / package.name).symlink_to(package)
    installer = runpy.run_path(str(folder / "install.py"))
    for target in installer["INPUTS"]:
        (target / ".installed").write_text(installer["digest"](target))


@contextmanager
def running_dev(folder, port, variables):
    """Run dev.py on five ports from `port` on. The process also has these `ports`, and the page's `url`."""
    options = (f"--port={port}", f"--replica-port={port + 2}")
    environment = CURRENT.environment(**variables)
    with Process(folder, *options, command=(sys.executable, "dev.py"), environment=environment) as process:
        process.ports = range(port, port + 5)
        try:
            process.url = re.search(r"http://\S+", process.line("Chat at"))[0]
            yield process
        finally:
            process.process.terminate()  # a kill would leave its children behind
            process.ended()
