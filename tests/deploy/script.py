"""Runs a project's shell scripts with a `docker` that hands each command to a function."""

import os
import shlex
import socket
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.processes import WAIT_S

DOCKER = """#!/bin/sh
echo "$*" >&3
read -r status output <&3
[ "$status" != run ] || exec sh "$output"
[ -z "$output" ] || echo "$output"
exit "$status"
"""


class CommandFailed(Exception):
    """Makes `docker` exit with status 1."""


@dataclass
class Container:
    """A process that takes the place of `docker`, with its stdin and stdout."""

    command: list
    workdir: Path
    environment: dict

    def script(self):
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return f"cd {shlex.quote(str(self.workdir))} && exec env -i {shlex.join(variables + self.command)}"


def run_deploy(project, arguments, engine):
    """Returns the exit status of deploy.sh."""
    done = run_script(project / "deploy.sh", arguments, engine, AGENT_SECRET="secret")
    print(done.stdout, end="")
    return done.returncode


def run_script(file, arguments, engine, cwd=None, **variables):
    """Returns the finished process, with all its output in `stdout`.

    `engine` has what Compose would do: `build()`, `check(service, command)`, `health(service)`, which is "" for a
    stopped one, and `up(services, recreate=)`, which gets no services for all of them. For the backups it also has
    `stop()`, and `container(service, arguments)`, which returns a `Container`.
    """
    ours, theirs = socket.socketpair()
    with tempfile.TemporaryDirectory() as programs, ours, ours.makefile() as commands:
        Path(programs, "docker").touch(0o755)
        Path(programs, "docker").write_text(DOCKER)
        log, container = Path(programs, "log"), Path(programs, "container")
        with theirs, log.open("wb") as output:
            command = ["sh", "-c", 'exec sh "$@" 3<&0 </dev/null', "sh", file, *arguments]
            environment = {"PATH": f"{programs}:{os.defpath}"} | variables
            script = subprocess.Popen(command, stdin=theirs, stdout=output, stderr=output, cwd=cwd, env=environment)
        try:
            for line in commands:
                try:
                    result = perform(engine, line.split())
                except CommandFailed as error:
                    ours.sendall(f"1 {' '.join(str(error).split())}\n".encode())
                    continue
                if isinstance(result, Container):
                    container.write_text(result.script())
                    ours.sendall(f"run {container}\n".encode())
                else:
                    ours.sendall(f"0 {result or ''}\n".encode())
            return subprocess.CompletedProcess(command, script.wait(WAIT_S), log.read_text())
        finally:
            script.kill()
            script.wait()


def perform(engine, words):
    """Returns the command's output."""
    match words:
        case ["compose", "--profile", "backups", "build"]:
            return engine.build()
        case ["compose", "stop"]:
            return engine.stop()
        case ["compose", "run", "--rm", "-T", service, *arguments]:
            return engine.container(service, arguments)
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
