"""The project's deploy.sh, against a model of Compose in which a replica needs another to become healthy."""

import itertools
import shutil
import tempfile
from pathlib import Path

import pytest
from dotenv import dotenv_values

from .deployments import STARTER
from .script import CommandFailed, run_deploy, run_script
from .stack import REPLICAS


class Compose:
    """A replica is "up", "stopped", "hung" or "crashing". As in Docker, its health lags behind, and `up` fails at once
    for an unhealthy container that it does not replace.
    """

    def __init__(self, states=("up", "up", "up"), *, is_changed=True, failing=None):
        self.states = dict(zip(REPLICAS, states, strict=True))
        self.steps = []
        """The subject of each command that builds, checks or starts something."""
        self.has_broken_majority = False
        self._outdated = set(REPLICAS) if is_changed else set()
        self._failing = failing
        health = {"up": "healthy" if self._has_majority() else "unhealthy", "hung": "unhealthy", "crashing": "starting"}
        self._health = {name: health.get(state, "") for name, state in self.states.items()}

    def build(self):
        self._step("build")

    def check(self, service, command):
        self._step(command[-1])

    def health(self, service):
        return self._health[service]

    def up(self, services, *, recreate):
        self._step(" ".join(services) or "all")
        named = [name for name in REPLICAS if name in services or not services]
        replaced = [name for name in named if recreate or name in self._outdated or self.states[name] == "stopped"]
        self.has_broken_majority |= self._has_majority() and not self._has_majority(without=replaced)
        for name in replaced:
            self._outdated.discard(name)
            self.states[name] = "up"
            self._health[name] = "healthy"
        if named and not (self._has_majority() and all(self._health[name] == "healthy" for name in named)):
            raise CommandFailed(f"one of {named} is not healthy")

    def _has_majority(self, without=()):
        return sum(state == "up" and name not in without for name, state in self.states.items()) >= 2

    def _step(self, subject):
        self.steps.append(subject)
        if subject == self._failing:
            raise CommandFailed(subject)


def deploy(compose, *arguments, files=("deploy.sh", "shop.py")):
    with tempfile.TemporaryDirectory() as project:
        for name in files:
            shutil.copy(STARTER / name, project)
        return run_deploy(Path(project), arguments, compose), compose.steps


def prepare(project):
    compose = Compose()
    return run_script(shutil.copy(STARTER / "deploy.sh", project), ["--prepare"], compose), compose.steps


def test_the_first_start_is_of_all_replicas_together():
    assert deploy(Compose(["stopped"] * 3)) == (0, ["build", "all"])


def test_a_change_is_checked_and_then_rolled_out():
    assert deploy(Compose()) == (0, ["build", "app.bot:agent", "shop", "a", "b", "c", "backend", "all"])


def test_a_change_is_rolled_out_without_the_sample_shop():
    assert deploy(Compose(), files=["deploy.sh"]) == (0, ["build", "app.bot:agent", "a", "b", "c", "backend", "all"])


def test_the_check_can_be_left_out():
    assert deploy(Compose(), "--no-check") == (0, ["build", "shop", "a", "b", "c", "backend", "all"])


def test_stopped_replicas_start_together_before_the_survivor_is_replaced():
    status, steps = deploy(Compose(["up", "stopped", "stopped"]))
    assert (status, steps[:5]) == (0, ["build", "app.bot:agent", "shop", "b c", "a"])


@pytest.mark.parametrize("is_changed", [True, False], ids=["new image", "same image"])
def test_a_deploy_brings_back_any_replicas_and_never_takes_the_majority_away(is_changed):
    for states in itertools.product(["up", "stopped", "hung", "crashing"], repeat=3):
        compose = Compose(states, is_changed=is_changed)
        status, _ = deploy(compose)
        assert (status, set(compose.states.values()), compose.has_broken_majority) == (0, {"up"}, False), states


@pytest.mark.parametrize("failing", ["build", "app.bot:agent", "shop", "b"])
def test_a_failure_leaves_the_other_replicas_alone(failing):
    status, steps = deploy(Compose(failing=failing))
    assert (status, steps[-1]) == (1, failing)


def test_an_unknown_argument_deploys_nothing():
    assert deploy(Compose(), "--help") == (2, [])


@pytest.mark.parametrize("text", ["MODEL=small", "MODEL=small\r\n", "MODEL=small\nAGENT_SECRET=''\n# AGENT_SECRET=old"])
def test_a_missing_secret_is_added_once_on_a_line_of_its_own(text, tmp_path):
    (tmp_path / ".env").write_text(text)
    done, steps = prepare(tmp_path)
    values = dotenv_values(tmp_path / ".env")
    assert (done.returncode, steps, values["MODEL"], len(values["AGENT_SECRET"])) == (0, ["build"], "small", 64)
    prepare(tmp_path)
    assert dotenv_values(tmp_path / ".env") == values


@pytest.mark.parametrize("line", ["AGENT_SECRET=+ab/", 'export AGENT_SECRET = "ab"', "AGENT_SECRET='$ab'"])
def test_an_existing_secret_stays(line, tmp_path):
    (tmp_path / ".env").write_text(line)
    assert (prepare(tmp_path)[0].returncode, (tmp_path / ".env").read_text()) == (0, line)


def test_a_fresh_clone_gets_an_env_file_that_only_its_owner_reads(tmp_path):
    assert prepare(tmp_path)[0].returncode == 0
    assert (tmp_path / ".env").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("value", ["ab$cd", '"ab$cd"', "ab$$cd", '"ab #$cd"', "ab=$_cd # why"])
def test_a_value_that_only_compose_would_expand_is_refused_without_being_shown(value, tmp_path):
    (tmp_path / ".env").write_text(f"MODEL=small\nPASSWORD={value}\n")
    done, steps = prepare(tmp_path)
    assert (done.returncode, steps) == (1, [])
    assert "put the value of PASSWORD into single quotes" in done.stdout
    assert "cd" not in done.stdout


def test_values_that_compose_and_dev_py_read_alike_are_accepted(tmp_path):
    (tmp_path / ".env").write_text("A='ab$cd'\nB=${A}\nC=5 # in $USD\n# D=ab$cd\nE=$5\n")
    assert prepare(tmp_path)[0].returncode == 0
