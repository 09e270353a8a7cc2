"""`--env-file`: its syntax, its precedence, and errors without values."""

import json
import os
from unittest import mock

import pytest
from click.testing import CliRunner

from actonce import ConfigError
from actonce.cli.env_file import hide_values, read_env_file
from actonce.cli.main import commands
from actonce.cli.run import run

SAMPLE = """# keys
export KEY = sk-1 # mine
PEM="één
two"
URL=${HOST}/${KEY}/${PORT:-80}
PASSWORD='a${b}c'
HOST=loses
HOST
EMPTY=
"""


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    with mock.patch.dict(os.environ):
        yield tmp_path / ".env"


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-8", "\r")])
def test_it_is_read_as_any_editor_saves_it(file, encoding, newline):
    file.write_text(SAMPLE, encoding=encoding, newline=newline)
    expected = {"KEY": "sk-1", "PEM": "één\ntwo", "URL": "h/sk-1/80", "PASSWORD": "a${b}c", "EMPTY": ""}
    assert read_env_file(file, {"HOST": "h"}) == expected


@pytest.mark.parametrize("data", [b"A=hunter2\0x", *map("A=hunter2é".encode, ("utf-16", "utf-16-le", "cp1252"))])
def test_another_encoding_is_named_but_not_shown(file, data):
    file.write_bytes(data)
    with pytest.raises(ConfigError, match=r"\.env is not UTF-8 text \(byte .*\): save it as UTF-8$") as raised:
        read_env_file(file.relative_to(file.parent), {})
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("line", ["hunter2", 'A="hunter2', "A: hunter2", "A=${hunter2}", "hunter2/+=="])
def test_a_malformed_line_is_named_but_not_shown(file, line):
    file.write_text(f"\nGOOD=1\n\n{line}\n")
    with pytest.raises(ConfigError, match=r"\.env, line 4: ") as raised:
        read_env_file(file.relative_to(file.parent), {})
    assert "hunter2" not in str(raised.value)


def test_flags_win_over_the_environment_and_that_over_the_file(file):
    file.write_text("ACTONCE_AGENT=bot:agent\nACTONCE_PRESET=WAN\nACTONCE_REGION=file\nACTONCE_NAME=file\n")
    os.environ.update(ACTONCE_REGION="shell", ACTONCE_NAME="shell")
    options = run.make_context("run", ["--name=flag", "--env-file=.env"]).params
    assert [options[name] for name in ("target", "preset", "region", "name")] == ["bot:agent", "wan", "shell", "flag"]


@pytest.mark.parametrize("name", ["ACTONCE_WEIGHT", "ACTONCE_SECRET_FILE", "ACTONCE_FORGET_AFTER", "NUMBER"])
def test_a_wrong_value_is_reported_by_its_name(file, name):
    file.with_name("env_bot.py").write_text(
        "import os, actonce\nint(os.environ.get('NUMBER', 0))\nagent = actonce.Agent('kevin')"
    )
    file.write_text(f"{name}=hunter2")
    result = CliRunner().invoke(commands, ["run", "env_bot.py:agent", "--env-file=.env", "--listen=127.0.0.1:0"])
    assert result.exit_code != 0
    assert f"${name}" in result.stderr
    assert "hunter2" not in result.stderr


def test_a_short_value_does_not_garble_a_message():
    assert hide_values("line 1: '1' is wrong", {"DEBUG": "1", "EMPTY": ""}) == "line 1: $DEBUG is wrong"


@pytest.mark.parametrize("command", ["run", "dev"])
def test_a_missing_file_is_an_error(file, command):
    result = CliRunner().invoke(commands, [command, "bot.py:agent", "--env-file=missing.env"])
    assert result.exit_code != 0
    assert "missing.env" in result.stderr


@pytest.mark.parametrize("quote", ['"', "'", ""])
def test_a_windows_path_keeps_its_backslashes(file, quote):
    paths = [r"C:\new\my table", r"\\nas\temp", r".\new", r"data\files", "D:\\a\\", r"C:\t;D:\n", r"sqlite:///C:\t.db"]
    file.write_text("".join(f"P{index}={quote}{path}{quote} # here\r\n" for index, path in enumerate(paths)))
    assert list(read_env_file(file, {}).values()) == paths


@pytest.mark.parametrize("value", ["one\ntwo", "Q:\nA:\n", "C:\\new", 'a\t"b"', "\\d+\n"])
def test_escapes_in_double_quotes_still_count(file, value):
    file.write_text(f"A={json.dumps(value)}")
    assert read_env_file(file, {}) == {"A": value}
