"""Runs a project's deploy.sh with a `docker` that hands each command to a function."""

import os
import socket
import subprocess
import tempfile
from pathlib import Path

from tests.processes import WAIT_S

DOCKER = """#!/bin/sh
echo "$*" >&0
read -r status output
[ -z "$output" ] || echo "$output"
exit "$status"
"""


class CommandFailed(Exception):
    """Makes `docker` exit with status 1."""


def run_deploy(project, arguments, engine):
    """Returns the script's exit status.

    `engine` has what Compose would do: `build()`, `check(service, command)`, `health(service)`, which is "" for a
    stopped one, and `up(services, recreate=)`, which gets no services for all of them.
    """
    ours, theirs = socket.socketpair()
    with tempfile.TemporaryDirectory() as programs, ours, ours.makefile() as commands:
        Path(programs, "docker").touch(0o755)
        Path(programs, "docker").write_text(DOCKER)
        with theirs:
            environment = {"PATH": f"{programs}:{os.defpath}"}
            script = subprocess.Popen(["sh", project / "deploy.sh", *arguments], stdin=theirs, env=environment)
        try:
            for line in commands:
                try:
                    ours.sendall(f"0 {perform(engine, line.split()) or ''}\n".encode())
                except CommandFailed as error:
                    ours.sendall(f"1 {' '.join(str(error).split())}\n".encode())
            return script.wait(WAIT_S)
        finally:
            script.kill()
            script.wait()


def perform(engine, words):
    """Returns the command's output."""
    match words:
        case ["compose", "build"]:
            return engine.build()
        case ["compose", "ps", "--quiet", "--status", "running", *services]:
            return " ".join(service for service in services if engine.health(service))
        case ["compose", "ps", "--status", "running", "--format", "{{.Health}}", service]:
            return engine.health(service)
        case ["compose", "run", "--rm", "--no-deps", service, *command]:
            return engine.check(service, command)
        case ["compose", "up", "--wait", "--wait-timeout", _, *rest]:
            services = [word for word in rest if not word.startswith("--")]
            assert bool(services) == ("--no-deps" in rest)
            return engine.up(services, recreate="--force-recreate" in rest)
        case ["compose", "port", "caddy", "80"]:
            return "its port"
    raise AssertionError(f"docker {' '.join(words)} is not understood")
