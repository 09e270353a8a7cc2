"""Installs Actonce as a user would, outside the checkout, and writes the web project with it."""

import os
import shutil
import subprocess
import sys

from tests.release.program import ROOT

SOURCE = ("crdt/actonce_crdt", "transports/actonce_transports", "runtime/actonce")
LIMIT_S = 600
SET_BY_USERS = ("ACTONCE_", "OPENAI_", "PYTHON", "PYTEST_", "GIT_DIR", "NODE_PATH", "VIRTUAL_ENV")


def bare_environment():
    """Without the checkout or a model's key. Only the versions are ours, so that a new release breaks no test."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(SET_BY_USERS)}
    versions = {"PIP_CONSTRAINT": (ROOT / "constraints.txt").as_uri()}
    return kept | versions | {"PIP_NO_COMPILE": "0"}  # 0: do not compile


def run(*command, cwd, environment=None):
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        command,
        cwd=cwd,
        env=environment or bare_environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=LIMIT_S,
    )
    assert done.returncode == 0, f"{command}:\n{done.stdout}"
    return done.stdout


def new_environment(folder):
    """Returns its `bin`. Its `pip` is ours, which saves installing another."""
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder.parent)
    pip = folder / "bin" / "pip"
    pip.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m pip --python "{folder}/bin/python" "$@"\n')
    pip.chmod(0o755)
    return folder / "bin"


def copy_source(folder):
    for package in SOURCE:
        shutil.copytree(ROOT / package, folder / package, ignore=shutil.ignore_patterns("__pycache__", "node_modules"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, folder)


def wheel(source):
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir=dist", ".", cwd=source)
    (file,) = (source / "dist").iterdir()
    return [file], f"the file {file.name}"


def git(source):
    run("git", "init", cwd=source)
    run("git", "add", "--force", ".", cwd=source)
    run("git", "-c", "user.name=Ada", "-c", "user.email=ada@example.org", "commit", "-m", "source", cwd=source)
    url = f"git+{source.as_uri()}"
    return [url], f"{url}@{run('git', 'rev-parse', 'HEAD', cwd=source).strip()}"


def folder(source):
    return [source], "a local copy"


def editable(source):
    return ["--editable", source], "a local copy"


def write_project(origin, place):
    """Returns the project, and how it should name its origin. The installation and its origin are then deleted."""
    source = place / "gone" / "source"
    copy_source(source)
    arguments, description = origin(source)
    programs = new_environment(place / "gone" / "venv")
    run(programs / "pip", "install", *arguments, cwd=place)
    run(programs / "actonce", "init", "--web", "my app", cwd=place)
    shutil.rmtree(place / "gone")
    return place / "my app", description
