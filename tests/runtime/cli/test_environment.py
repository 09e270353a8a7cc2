"""The options of `actonce run` from the environment, and the defaults that let all hosts share one command line."""

import socket
from pathlib import Path

import click
import pytest
from click.testing import CliRunner
from tests.agents import new_agent

from actonce.cli import run as run_module
from actonce.cli.environment import IGNORE
from actonce.cli.main import commands
from actonce.core.errors import ConfigError
from actonce.core.lock_address import parse_lock_url
from actonce.core.settings import WAN
from actonce.lab.mesh import Replica
from actonce_transports.nats_address import parse_nats_url


@pytest.fixture
def options_of(monkeypatch, tmp_path):
    """Runs the command up to the point at which it would make the replica, and returns its keywords."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket, "gethostname", lambda: "here")
    monkeypatch.setattr(run_module, "load_agent", lambda target: new_agent(target))
    given = {}

    def record(agent, **options):
        given.update(options, agent=agent.name)
        raise ConfigError("recorded")

    def invoke(*arguments, **environment):
        result = CliRunner().invoke(commands, ["run", *arguments], env=environment)
        assert result.stderr == "actonce: recorded\n"
        return dict(given)

    monkeypatch.setattr(run_module, "Replica", record)
    return invoke


def test_every_option_has_the_variable_of_its_name():
    options = [one for one in run_module.run.params if isinstance(one, click.Option)]
    assert len(options) > 20
    for option in options:
        assert option.envvar == "ACTONCE_" + option.opts[0][2:].upper().replace("-", "_")


def test_variables_may_have_blanks_a_tilde_and_any_case(options_of, tmp_path):
    (tmp_path / "home").mkdir()
    (tmp_path / "home" / "secret").write_text("0123456789abcdef" * 4)
    (tmp_path / "home" / "secret").chmod(0o600)
    options = options_of(
        HOME=str(tmp_path / "home"),
        ACTONCE_AGENT=" kevin\r",
        ACTONCE_NAME=" a ",
        ACTONCE_DATA="~/data\r",
        ACTONCE_SECRET_FILE=" ~/secret",
        ACTONCE_LISTEN="127.0.0.1:1 ",
        ACTONCE_PRESET=" WAN ",
        ACTONCE_LOG_FORMAT="Json",
        ACTONCE_WITNESS=" True\r",
        ACTONCE_REGION=" EU ",
        ACTONCE_SLOTS=" ",
    )
    assert (options["agent"], options["name"], options["listen"]) == ("kevin", "a", "127.0.0.1:1")
    assert (options["data"], options["secret"]) == (tmp_path / "home" / "data", b"0123456789abcdef" * 4)
    assert (options["settings"], options["witness"], options["traits"].region) == (WAN, True, "EU")


def test_a_data_folder_that_an_earlier_release_made_under_the_literal_path_is_kept(options_of, tmp_path):
    (tmp_path / "~" / "data").mkdir(parents=True)
    assert options_of("kevin", ACTONCE_DATA="~/data")["data"] == Path("~/data")


def test_the_variables_of_a_subcommand_are_read_in_the_same_way(tmp_path):
    environment = {"HOME": str(tmp_path), "ACTONCE_SECRET_FILE": " ~/absent "}
    result = CliRunner().invoke(commands, ["dead", "list"], env=environment)
    assert f"the secret file {tmp_path / 'absent'} cannot be read" in result.stderr


def test_the_credentials_of_services_are_read_in_the_same_way_but_passwords_are_exact(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    for prefix, parse in (("LOCK", parse_lock_url), ("NATS", parse_nats_url)):
        for name, value in (("USER", " bot\r"), ("PASSWORD", " pass "), ("CREDS", " ~/bot.creds ")):
            monkeypatch.setenv(f"ACTONCE_{prefix}_{name}", value)
        found = parse("nats://127.0.0.1/bot")
        assert (found.user, found.password, found.credentials_file) == ("bot", " pass ", str(tmp_path / "bot.creds"))


def test_variables_set_options_and_the_command_line_wins(options_of):
    options = options_of(
        "--name=given",
        ACTONCE_AGENT="kevin",
        ACTONCE_NAME="overridden",
        ACTONCE_JOIN="127.0.0.1:1, 127.0.0.1:2,127.0.0.1:3 127.0.0.1:4",
        ACTONCE_BOOTSTRAP_EXPECT="3",
        ACTONCE_WITNESS="true",
        ACTONCE_NEW="false",
        ACTONCE_SLOTS="7",
        ACTONCE_ROSTER="",
    )
    assert options["join"] == tuple(f"127.0.0.1:{port}" for port in (1, 2, 3, 4))
    assert (options["agent"], options["name"], options["data"]) == ("kevin", "given", Path("actonce-data/given"))
    assert (options["bootstrap_expect"], options["witness"], options["new"]) == (3, True, False)
    assert (options["settings"].slots, options["roster"]) == (7, [])


def test_a_bad_value_is_refused_with_the_name_of_its_variable():
    result = CliRunner().invoke(commands, ["run", "bot:agent"], env={"ACTONCE_BOOTSTRAP_EXPECT": "three"})
    assert result.exit_code == 2
    assert "ACTONCE_BOOTSTRAP_EXPECT" in result.stderr


def test_the_replicas_of_a_demo_ignore_the_variables_of_the_shell(options_of, tmp_path):
    ignore = Replica("a", "127.0.0.1:7420", tmp_path, {}).child.environment[IGNORE]
    options = options_of("kevin", ACTONCE_JOIN="127.0.0.1:1", **{IGNORE: ignore})
    assert options["join"] == ()


@pytest.mark.parametrize(
    ("arguments", "listen"),
    [
        ("--bootstrap-expect 3 --join a.example:7500,b.example:7500", "0.0.0.0:7500"),
        ("--bootstrap-expect 3 --join [2001:db8::1]:7500,[2001:db8::2]:7500", "[::]:7500"),
        ("--bootstrap-expect 3 --join a.example:7500 --listen 127.0.0.1:7420", "127.0.0.1:7420"),
        ("--bootstrap-expect 3 --join a.example:7500,a.example:7501", "127.0.0.1:7420"),
        ("--bootstrap-expect 3 --join localhost:7500", "127.0.0.1:7420"),
        ("--bootstrap-expect 3 --join nats://a.example:4222/mesh", "127.0.0.1:7420"),
        ("--join a.example:7500", "127.0.0.1:7420"),
    ],
)
def test_a_founder_listens_where_the_others_will_dial(options_of, arguments, listen):
    options = options_of("kevin", *arguments.split())
    assert (options["listen"], options["data"]) == (listen, Path("actonce-data/here"))
