"""Every reader gives the same result for a file as editors and shells save it, or names what is wrong with it."""

import io
import json
import sys

import pytest

from actonce import ConfigError, follow_jsonl
from actonce.channels.matrix.rooms import read_position
from actonce.cli.failure import Failure
from actonce.cli.options import read_secret
from actonce.cli.simulate import _read_plan
from actonce.cli.stdin import read_stdin, stdin_lines
from actonce.core.errors import PollInvalid
from actonce.lab.demo import messages
from actonce.model.loading import load_agent

# U+0085 and U+2028 end a line only for Python.
VALUES = [{"id": "1", "text": "Zoë \x85 \u2028"}, {"id": "2", "text": "\U0001f986"}]
LINES = "".join(json.dumps(value, ensure_ascii=False) + "\n" for value in VALUES)
SAVED = {
    "clean": lambda text: text.encode(),
    "byte order mark": lambda text: text.encode("utf-8-sig"),
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "blanks": lambda text: text.replace("\n", " \t\xa0\n\n").encode(),
    "no final newline": lambda text: text.rstrip("\n").encode(),
    "joined": lambda text: text.replace("\n", "\n\ufeff").encode("utf-8-sig"),
}
WIDE = {
    **{name: lambda text, name=name: text.encode(name) for name in ("utf-16", "utf-16-le", "utf-16-be", "utf-32")},
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
}
LEGACY = '{"id": "0", "text": "Zoë"}\n'.encode("cp1252")


def give_stdin(monkeypatch, data):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data), encoding="utf-8"))


def follow(path):
    items = []
    cursor = None
    more = True
    while more:
        found, cursor, more = follow_jsonl(path, "id")(None, cursor)
        items += found
    return [item.payload for item in items]


@pytest.mark.parametrize("way", SAVED)
def test_every_reader(way, tmp_path, monkeypatch, caplog):
    save = SAVED[way]
    path = tmp_path / "file"
    path.write_bytes(save(LINES))
    assert follow(path) == VALUES
    assert [message.payload for message in messages.load(path, pytest.fail)] == VALUES
    give_stdin(monkeypatch, save(LINES))
    assert [json.loads(line) for line in stdin_lines() if line] == VALUES
    path.write_bytes(save(json.dumps(VALUES, ensure_ascii=False) + "\n"))
    assert json.loads(_read_plan(path)) == VALUES
    give_stdin(monkeypatch, path.read_bytes())
    assert json.loads(read_stdin()) == VALUES
    path.write_bytes(save("s72594_4483\n"))
    assert read_position(path) == "s72594_4483"
    assert not caplog.records


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\r\r\n"])
def test_a_line_has_one_number_whatever_ends_it(end, monkeypatch):
    """`actonce submit` makes keys of these numbers."""
    give_stdin(monkeypatch, f"one{end}two".encode())
    assert list(stdin_lines()) == ["one", "two"]


def readers(path):
    """All that refuse a file as a whole."""
    return (
        read_stdin,
        lambda: next(stdin_lines()),
        lambda: _read_plan(path),
        lambda: read_position(path),
        lambda: messages.load(path, pytest.fail),
    )


@pytest.mark.parametrize("way", WIDE)
def test_utf_16_is_named(way, tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_bytes(WIDE[way](LINES))
    for read in readers(path):
        give_stdin(monkeypatch, path.read_bytes())
        with pytest.raises((Failure, ConfigError), match=r"is not UTF-8 text \(byte .*\): save it as UTF-8$"):
            read()
    with pytest.raises(PollInvalid, match=r"file is not UTF-8 text: save it as UTF-8$"):
        follow(path)


def test_utf_16_that_is_valid_utf_8_is_named(monkeypatch):
    give_stdin(monkeypatch, "yes\n".encode("utf-16-le"))
    with pytest.raises(Failure, match=r"line 1: it is not UTF-8 text \(byte 0x00 at offset 1\): save it as UTF-8$"):
        next(stdin_lines())


def test_a_legacy_encoding_is_named(tmp_path, monkeypatch, caplog):
    cause = "is not UTF-8 text (byte 0xeb at offset 23): save it as UTF-8"
    path = tmp_path / "file"
    path.write_bytes(LEGACY + LINES.encode())
    assert follow(path) == VALUES
    assert cause in caplog.text
    for read in readers(path):
        give_stdin(monkeypatch, LEGACY)
        with pytest.raises((Failure, ConfigError)) as refused:
            read()
        assert cause in str(refused.value)


def test_an_agent_in_utf_16_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "wide_agent.py").write_text("import actonce\n", encoding="utf-16")
    with pytest.raises(ConfigError, match=r"UTF-16.*save the file as UTF-8"):
        load_agent(f"{tmp_path / 'wide_agent.py'}:agent")


@pytest.mark.parametrize(
    ("data", "warning"),
    [
        (b"0123abcd\r\n", ""),
        (b"two words\n", ""),
        (b"\xff\xfe\x93\x07\xa1\xd4 ", ""),
        (b"\xef\xbb\xbf0123abcd\n", "begins with a byte order mark"),
        ("0123abcd\r\n".encode("utf-16"), "has zero bytes, as UTF-16 does"),
        ("0123abcd\r\n".encode("utf-16-be"), "has zero bytes, as UTF-16 does"),
        (b"0123abcd \n", "has blanks around its text"),
    ],
)
def test_a_secret_keeps_its_bytes_and_what_an_editor_added_is_named(data, warning, tmp_path, capsys):
    path = tmp_path / "secret"
    path.write_bytes(data)
    assert read_secret(path) == data.rstrip(b"\r\n")
    said = capsys.readouterr().err
    assert warning in said if warning else not said
    assert "0123" not in said.replace(str(path), "")
