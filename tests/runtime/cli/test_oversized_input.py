"""An oversized or endless input is refused with its limit, before it is read whole."""

import io
import os
import subprocess

import pytest
from click.testing import CliRunner
from tests.processes import STRICT, WAIT_S, Process
from tests.release.program import CURRENT
from tests.runtime.storage.documents import written

from actonce import ConfigError
from actonce.channels.matrix.rooms import read_position
from actonce.cli import stdin
from actonce.cli.main import commands
from actonce.core.errors import ExportRefused
from actonce.lab.demo import messages
from actonce.server.credentials import first_secrets
from actonce.storage.sqlite import maintenance
from actonce.storage.sqlite.export_file import ExportReader
from actonce_transports import Tls, TlsInvalid
from actonce_transports.files import CHUNK_BYTES, read_stream
from actonce_transports.nats_credentials import read_credentials

BOT = 'from actonce import Agent\nagent = Agent("bot")\nagent.task("echo")(lambda ctx, payload: payload)\n'
IMPORT = ("journal", "import", "--data=new", "--agent=kevin", "--name=a")


class Endless(io.RawIOBase):
    """Gives `start`, and then one byte for ever. It fails the test if a reader goes far beyond its limit."""

    def __init__(self, byte, start=b""):
        self._byte = byte
        self._start = io.BytesIO(start)
        self._given = 0

    def readable(self):
        return True

    def readinto(self, buffer):
        data = self._start.read(len(buffer)) or self._byte * len(buffer)
        self._given += len(data)
        assert self._given < 4 * CHUNK_BYTES
        buffer[: len(data)] = data
        return len(data)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def huge(tmp_path):
    """A sparse file that no machine could read whole."""
    file = tmp_path / "huge"
    file.touch()
    os.truncate(file, 1 << 40)
    yield file
    file.unlink()


@pytest.fixture
def backup(tmp_path):
    written(tmp_path / "a", 5)
    maintenance.backup(tmp_path / "a", tmp_path / "backup", skip_lost_blobs=False)
    return (tmp_path / "backup").read_bytes()


def refusal(*words, given=None):
    result = CliRunner().invoke(commands, [str(word) for word in words], input=given)
    assert result.exit_code == 1, result.output
    assert result.stderr.count("\n") == 1, result.output
    return result.stderr


def test_a_stream_is_read_up_to_its_limit():
    limit = 2 * CHUNK_BYTES
    for size in (0, 1, CHUNK_BYTES, limit):
        assert read_stream(io.BytesIO(bytes(size)), limit) == bytes(size)
    for stream in (io.BytesIO(bytes(limit + 1)), io.BufferedReader(Endless(b"x"))):
        with pytest.raises(OSError, match="it exceeds the limit of 2 MiB"):
            read_stream(stream, limit)


@pytest.mark.parametrize(
    "words",
    [
        "status --secret-file",
        "status --token-file",
        "status --tls-ca",
        "status --tls-cert",
        "run bot.py:agent --env-file",
        "simulate bot.py:agent --plan",
        "memory set notes --file",
    ],
)
def test_a_command_refuses_an_oversized_file(words, huge, tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    assert "exceeds the limit of 64 MiB" in refusal(*words.split(), huge)


@pytest.mark.parametrize(
    ("read", "error"),
    [
        (lambda file: first_secrets(None, file), ConfigError),
        (lambda file: Tls(ca=file).check(), TlsInvalid),
        (lambda file: messages.load(file, print), ConfigError),
        (read_credentials, OSError),
        (read_position, ConfigError),
    ],
    ids=["secret", "tls", "demo", "nats", "matrix"],
)
def test_the_library_refuses_an_oversized_file(read, error, huge):
    with pytest.raises(error, match=r"exceeds the limit of \d+ MiB"):
        read(huge)


def test_a_large_secret_is_read_whole(tmp_path):
    secret = b"s" * 3 * CHUNK_BYTES
    (tmp_path / "secret").write_bytes(secret)
    assert first_secrets(None, tmp_path / "secret") == (secret,)


@pytest.mark.parametrize(
    ("words", "said"), [("-", "standard input cannot be read: it"), ("- --lines", "stopped at line 3: it")]
)
def test_an_endless_payload_is_refused(words, said, monkeypatch):
    monkeypatch.setattr(stdin, "INPUT_BYTES_MAX", CHUNK_BYTES)
    given = io.BufferedReader(Endless(b"1", start=b"\n\n"))
    assert f"{said} exceeds the limit of 1 MiB" in refusal("submit", "echo", *words.split(), given=given)


@pytest.mark.parametrize("byte", [b"\0", b"\n", b"A"])
def test_an_endless_stream_is_no_backup(byte, tmp_path):
    assert "exceeds the limit of 65,536 bytes" in refusal(*IMPORT, "-", given=io.BufferedReader(Endless(byte)))
    assert not (tmp_path / "new").exists()


@pytest.mark.parametrize("byte", [b"\0", b"\n", b"A"])
@pytest.mark.parametrize("lines", [1, None])
def test_an_endless_line_of_a_backup_is_refused(byte, lines, backup, tmp_path, monkeypatch):
    monkeypatch.setattr(ExportReader._advance, "__defaults__", (100_000,))
    start = b"".join(backup.splitlines(keepends=True)[:lines])
    with pytest.raises(ExportRefused, match="a line exceeds the limit of 100,000 bytes"):
        ExportReader(tmp_path, io.BufferedReader(Endless(byte, start))).finish()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_backup_is_imported_from_stdin(backup, encoding):
    result = CliRunner().invoke(commands, [*IMPORT, "-"], input=backup.decode().encode(encoding))
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_backup_in_utf_16_is_named(backup, encoding):
    result = CliRunner().invoke(commands, [*IMPORT, "-"], input=backup.decode().encode(encoding))
    assert result.exit_code == 1
    assert result.stderr.endswith(" is not UTF-8 text: save it as UTF-8\n")


@pytest.mark.slow
def test_a_text_passes_through_pipes_byte_for_byte(tmp_path):
    def memory(*words, **streams):
        command = [*STRICT, "memory", *words, f"--at={address}"]
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
        done = subprocess.run(command, env=CURRENT.environment(), timeout=WAIT_S, check=False, **streams)
        return done.returncode, done.stdout, done.stderr

    text = "\ufeff- Zürich\r\n- 😀 \x1b[1m".encode()
    (tmp_path / "bot.py").write_text(BOT)
    with Process(tmp_path, "run", "bot.py:agent", "--name=a", "--new", "--listen=127.0.0.1:0", "--json") as replica:
        address = replica.settled()
        assert memory("set", "notes", "--file", "-", input=text)[0] == 0
        with open("/dev/zero", "rb") as endless:
            assert b"exceeds the limit of 64 MiB" in memory("set", "notes", "--file", "-", stdin=endless)[2]
        assert memory("get", "notes", "--file", "-") == (0, text, b"")
        assert not (tmp_path / "-").exists()

        reader, writer = os.pipe()
        os.close(reader)
        with open(writer, "wb") as closed:
            assert memory("get", "notes", "--file", "-", stdout=closed) == (1, None, b"")
