"""The web project's pinned versions, and its install.py with the real pip, uv and npm."""

import json
import re
import shutil
import sys
import tomllib

import pytest
from click.testing import CliRunner
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from tests.deploy.tools import program
from tests.release.program import ROOT

from actonce.cli.distribution import own_distribution
from actonce.cli.main import commands

from .deployments import STARTER
from .origins import bare_environment, copy_source, new_environment, run


def pins(file):
    found = re.findall(r"(?m)^([\w.-]+)==([^\s;]+)", file.read_text())
    return {canonicalize_name(name): version for name, version in found}


def test_the_pins_are_versions_that_the_tests_use_and_fit_every_requirement():
    pinned = pins(STARTER / "constraints.txt")
    assert pinned.items() <= pins(ROOT / "constraints.txt").items()
    project = tomllib.loads((STARTER / "pyproject.toml.in").read_text())["project"]
    lines = [
        *project["dependencies"][1:],
        *project["optional-dependencies"]["dev"],
        *own_distribution().requirements(()),
    ]
    for requirement in map(Requirement, lines):
        assert pinned[canonicalize_name(requirement.name)] in requirement.specifier, requirement


def test_the_lock_of_the_page_is_that_of_its_package_json_and_names_no_registry():
    """To renew it: npm install --package-lock-only --omit-lockfile-registry-resolved"""
    wanted = json.loads((STARTER / "web" / "package.json").read_text())
    packages = json.loads((STARTER / "web" / "package-lock.json").read_text())["packages"]
    assert packages.pop("") == {key: wanted[key] for key in ("name", "engines", "dependencies", "devDependencies")}
    assert [name for name, package in packages.items() if "resolved" in package or "integrity" not in package] == []
    assert {"node_modules/@rolldown/binding-darwin-arm64", "node_modules/@rolldown/binding-linux-x64-gnu"} < {*packages}


class Project:
    def __init__(self, folder, **variables):
        program("npm")
        self.folder = folder
        self._environment = bare_environment() | {"PIP_CONSTRAINT": ""} | variables
        assert CliRunner().invoke(commands, ["init", "--web", str(folder)]).exit_code == 0

    def run(self, *command):
        return run(*command, cwd=self.folder, environment=self._environment)

    def install(self, *arguments):
        return self.run(sys.executable, "install.py", *arguments)

    def python(self, code):
        return self.run(".venv/bin/python", "-c", code).strip()

    def upgrade(self, source):
        """To an Actonce with the same version number, which installers would take for the one that they have."""
        copy_source(source)
        with (source / "runtime" / "actonce" / "__init__.py").open("a") as module:
            module.write("UPGRADED = 'yes'\n")
        self.install("--actonce", source)
        assert self.python("import actonce; print(actonce.UPGRADED)") == "yes"


@pytest.mark.soak
def test_pip_installs_the_pins_and_moves_only_those_that_a_change_rules_out(tmp_path):
    project = Project(tmp_path / "my app")
    project.install()
    for name in ("constraints.txt", "web/package-lock.json"):
        assert (project.folder / name).read_text() == (STARTER / name).read_text()
    assert project.install() == ""

    before = pins(project.folder / "constraints.txt")
    settings = project.folder / "pyproject.toml"
    settings.write_text(settings.read_text().replace('"uvicorn>', f'"six", "rich<{before["rich"]}", "uvicorn>'))
    project.upgrade(tmp_path / "source")
    after = pins(project.folder / "constraints.txt")
    assert {name for name in after if after[name] != before.get(name)} == {"six", "rich"}


@pytest.mark.soak
def test_uv_keeps_an_extra_and_its_lock_holds_in_another_folder_and_after_an_upgrade(tmp_path):
    tools = new_environment(tmp_path / "tools")
    run(tools / "pip", "install", "uv", cwd=tmp_path)
    project = Project(tmp_path / "my app", PATH=f"{tools}:{bare_environment()['PATH']}")
    project.run("uv", "run", "actonce", "install", "nats")
    project.run("uv", "sync")
    project.python("import nats, pytest")

    shutil.rmtree(project.folder / ".venv")
    project.folder = project.folder.rename(tmp_path / "a teammate's")
    project.run("uv", "sync", "--locked")
    project.upgrade(tmp_path / "source")
    project.run("uv", "sync", "--locked")
    project.python("import nats")
