"""`actonce install`, and that nothing tells a user to install Actonce by its bare name."""

import importlib.util
import os
import re
import subprocess
import sys

import pytest
from click.testing import CliRunner
from tests.release.program import ROOT

from actonce.cli.distribution import Distribution, own_distribution
from actonce.cli.main import commands


@pytest.fixture
def installer(monkeypatch):
    """The commands that were run. Each ends with the status `installer.status`."""

    class Commands(list):
        status = 0

    def run(command, **options):
        called.append(command)
        return subprocess.CompletedProcess(command, called.status)

    called = Commands()
    monkeypatch.setattr(subprocess, "run", run)
    return called


def install(*extras):
    return CliRunner().invoke(commands, ["install", *extras])


def with_modules(monkeypatch, *names):
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: object() if name in names else None)


def test_the_libraries_go_to_the_pip_of_this_python(installer, monkeypatch):
    with_modules(monkeypatch, "pip")
    assert install("telegram", "nostr").exit_code == 0
    [command] = installer
    assert command[:5] == [sys.executable, "-P", "-m", "pip", "install"]
    libraries = {re.match(r"[\w.-]+", requirement)[0]: requirement for requirement in command[5:]}
    assert {"python-telegram-bot", "httpx", "nostr-sdk"} <= set(libraries)
    assert "slack_sdk" not in libraries


def test_an_extra_that_names_others_gives_their_libraries_and_never_actonce():
    distribution = own_distribution()
    assert any(one.startswith("nats-py[nkeys]") for one in distribution.requirements(("dev",)))
    assert not [one for one in distribution.requirements(tuple(distribution.extras())) if one.startswith("actonce")]


def test_both_quotes_of_build_tools_are_understood():
    metadata = "Requires-Dist: a>=1\nRequires-Dist: b; extra == \"x\"\nRequires-Dist: c; extra == 'y'\n"
    assert list(Distribution({"METADATA": metadata}).requirements(("x",))) == ["a>=1", "b"]


def test_without_pip_uv_installs_or_the_libraries_are_named(installer, monkeypatch, tmp_path):
    with_modules(monkeypatch)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "Install these: 'anyio" in install("mcp").stderr
    (tmp_path / "uv").touch(0o755)
    assert install("mcp").exit_code == 0
    assert [command[:5] for command in installer] == [[f"{tmp_path}/uv", "pip", "install", "--python", sys.executable]]


def test_an_unknown_extra_installs_nothing(installer):
    result = install("mcp", "telegraph")
    assert (result.exit_code, installer) == (2, [])
    assert "no extra 'telegraph'. The extras are: ag-ui, " in result.stderr


def test_a_failed_installer_fails_the_command(installer, monkeypatch):
    with_modules(monkeypatch, "pip")
    installer.status = 1
    assert install("mcp").exit_code == 1


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ('"actonce @ {root:uri}/vendor/a.whl"', '"actonce[mcp,otel] @ {root:uri}/vendor/a.whl"'),
        ("'Actonce [otel, nats]>=0.5'", "'actonce[otel,nats,mcp]>=0.5'"),
        ('"actonce"', '"actonce[mcp,otel]"'),
        ('"actonce[otel,mcp]"', '"actonce[otel,mcp]"'),
        ('"actonce-tools"', '"actonce-tools"'),
    ],
)
def test_the_extras_are_added_to_the_project_around_the_environment(before, after, installer, monkeypatch, tmp_path):
    text = '# "actonce" is ours\r\n[project]\r\nkeywords = ["actonce"]\r\ndependencies = ["httpx", %s] # why\r\n'
    (tmp_path / "pyproject.toml").write_bytes((text % before).encode())
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    with_modules(monkeypatch, "pip")
    result = install("mcp", "otel", "mcp")
    assert (result.exit_code, "pyproject.toml" in result.stdout) == (0, before != after)
    assert (tmp_path / "pyproject.toml").read_bytes() == (text % after).encode()


@pytest.mark.parametrize("text", ["[project", "project = 1", "[project]\ndependencies = [1]", "[tool.poetry]"])
def test_a_project_file_that_is_not_understood_is_left_alone(text, installer, monkeypatch, tmp_path):
    (tmp_path / "pyproject.toml").write_text(text)
    monkeypatch.setattr(sys, "prefix", str(tmp_path / ".venv"))
    with_modules(monkeypatch, "pip")
    assert (install("mcp").exit_code, (tmp_path / "pyproject.toml").read_text()) == (0, text)


def test_the_product_and_its_guides_name_real_extras_and_never_the_bare_name():
    bare_name = re.compile(r"(pip install|uv add)( -\S+)* ['\"]?actonce\b|actonce\[[\w,-]+\](?! @)")
    advised = set()
    for folder, below, names in os.walk(ROOT / "runtime"):
        below[:] = [name for name in below if name != "node_modules"]
        for path in (ROOT / folder / name for name in names if name.endswith((".py", ".md"))):
            text = path.read_text()
            assert not bare_name.search(text), path
            if path.is_relative_to(ROOT / "runtime" / "docs"):
                assert "pip install '.[" not in text, f"{path}: this works only in the checkout"
            advised.update(" ".join(re.findall(r"actonce install ([a-z][a-z -]*)", text)).split())
    assert {"telegram", "nats"} <= advised <= set(own_distribution().extras())
