"""`actonce install`: the libraries of an extra, without asking a package index for Actonce itself."""

from __future__ import annotations

import importlib.util
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import click

from actonce.cli.distribution import own_distribution
from actonce.cli.failure import Failure
from actonce.cli.project_file import add_extras


@click.command(epilog="Example: actonce install telegram otel")
@click.argument("extras", metavar="EXTRA...", nargs=-1, required=True)
def install(extras: tuple[str, ...]) -> None:
    """Install the libraries of Actonce's extras.

    They go into the environment of this command, with its pip or else with uv. Actonce itself stays as it is, wherever
    you got it. It is on no package index, so never give pip its bare name: that may fetch somebody else's package.

    If the environment lies in a project whose pyproject.toml requires Actonce, the extras are added there too. So the
    next `uv sync` keeps their libraries, and an image gets them.
    """
    distribution = own_distribution()
    for extra in extras:
        if extra not in distribution.extras():
            raise click.UsageError(f"there is no extra {extra!r}. The extras are: {', '.join(distribution.extras())}")
    # Actonce's own requirements are among them, so that the installer keeps to their bounds.
    requirements = list(dict.fromkeys(distribution.requirements(extras)))
    if importlib.util.find_spec("pip") is not None:
        installer = [sys.executable, "-P", "-m", "pip", "install"]
    elif uv := shutil.which("uv"):
        installer = [uv, "pip", "install", "--python", sys.executable]
    else:
        raise Failure(f"{sys.executable} has no pip, and uv is not on PATH. Install these: {shlex.join(requirements)}")
    if subprocess.run([*installer, *requirements], check=False).returncode != 0:
        raise Failure("the libraries were not installed: see the installer's message above")
    project = Path(sys.prefix).parent / "pyproject.toml"
    if add_extras(project, extras):
        click.echo(f"added to the requirement of Actonce in {project}")
