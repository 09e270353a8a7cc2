"""Runs the steps of a project's Dockerfile in empty folders, so that no container engine is needed.

This host's Node.js and a new virtual environment stand for the base images. No user is made, and none is switched to.
"""

import json
import os
import shutil

from .origins import bare_environment, new_environment, run


def instructions(project):
    lines = (project / "Dockerfile").read_text().replace("\\\n", "").splitlines()
    return [line.split(" ", 1) for line in lines if line and not line.startswith("#")]


def build_context(project, folder):
    """Copy what .dockerignore lets through. It begins with `*`, and its other lines are exceptions or globs."""
    everything, *rules = (line for line in (project / ".dockerignore").read_text().splitlines() if line[0] != "#")
    assert everything == "*"
    folder.mkdir(parents=True)
    for rule in rules:
        if rule.startswith("!"):
            if (project / rule[1:]).exists():
                copy(project / rule[1:], folder / rule[1:])
        else:
            for path in list(folder.glob(rule)):
                (shutil.rmtree if path.is_dir() else os.remove)(path)
    return folder


def copy(source, target):
    if source.is_dir():
        shutil.copytree(source, target, dirs_exist_ok=True)
    else:
        shutil.copy(source, target)


class Image:
    """With `cache`, an earlier image whose page and libraries are unchanged, their commands do not run again."""

    def __init__(self, project, folder, cache=None):
        self.variables = {}
        self.user = "root"
        self._context = build_context(project, folder / "context")
        self.programs = cache.programs if cache else new_environment(folder / "python")
        self.stages = dict(cache.stages) if cache else {}
        for word, rest in instructions(project):
            match word:
                case "FROM":
                    name = rest.partition(" AS ")[2] or "last"
                    root = folder / name
                    self.stages.setdefault(name, root)
                case "WORKDIR":
                    self.workdir = root / rest.lstrip("/")
                    self.workdir.mkdir(parents=True)
                case "COPY":
                    self._copy(*rest.split())
                case "RUN":
                    if not cache and not rest.startswith("useradd "):
                        run("sh", "-c", rest, cwd=self.workdir, environment=self.environment())
                case "ENV":
                    self.variables.update([rest.split("=", 1)])
                case "USER":
                    self.user = rest
                case "CMD":
                    self.command = json.loads(rest)
                case _:
                    raise AssertionError(f"{word} is not understood")

    def environment(self):
        return bare_environment() | {"PATH": f"{self.programs}:{os.environ['PATH']}"} | self.variables

    def _copy(self, *words):
        *patterns, target = words
        origin = self._context
        if patterns[0].startswith("--from="):
            origin = self.stages[patterns.pop(0).removeprefix("--from=")]
        for pattern in patterns:
            found = list(origin.glob(pattern.lstrip("/")))
            assert found or "*" in pattern, f"COPY finds no {pattern}"
            for source in found:
                copy(source, self.workdir / target)
