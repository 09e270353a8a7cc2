"""A followed file that people edit, and its last line."""

import codecs
import json

import pytest
from tests.agents import new_agent

from actonce import Replica, follow_jsonl
from actonce.core.errors import PollInvalid
from actonce.features.sources import jsonl
from actonce.features.sources.listeners import RetentionWindow

WEEK_S = 7 * 86_400
CURSOR_IN_UTF_16 = {
    "offset": 894,
    "head": "7b215684dd5dc65aa342c9b7",
    "tail": "7b215684dd5dc65aa342c9b7",
    "recent": ["49cfbcc2bcc1", "d65a3bba16d6"],
    "since": 1000000000.0,
}
"""As 0.9.0 stored it for the file of `read_as_utf_16`."""


def lines(*numbers):
    return "".join(json.dumps({"id": number, "text": "x" * 200}) + "\n" for number in numbers)


class Source:
    """Runs each key once within a week, as a replica does."""

    def __init__(self, path, id_field):
        self.path = path
        self.id_field = id_field
        self.cursor = None
        self.now_s = 1e9
        self.keys = set()

    def forget(self):
        self.now_s += 2 * WEEK_S
        self.keys.clear()

    def run(self):
        ran = []
        more = True
        while more:
            window = RetentionWindow(oldest_s=self.now_s - WEEK_S, now_s=self.now_s)
            items, cursor, more = jsonl.read_on(self.path, self.id_field, self.cursor, window=window)
            self.cursor = json.loads(json.dumps(cursor))
            ran += [item.payload["id"] for item in items if item.key not in self.keys]
            self.keys |= {item.key for item in items}
        return ran


@pytest.fixture
def path(tmp_path):
    return tmp_path / "orders.jsonl"


EDITS = {
    "first line deleted": lambda old: lines(*old[1:], 100, 101).encode(),
    "recent line deleted": lambda old: lines(*old[:-3], *old[-2:], 100, 101).encode(),
    "last line deleted": lambda old: lines(*old[:-1], 100, 101).encode(),
    "all but the last two deleted": lambda old: lines(*old[-2:], 100, 101).encode(),
    "typo fixed": lambda old: lines(*old, 100, 101).replace("xx", "y", 1).encode(),
    "saved on Windows": lambda old: lines(*old, 100, 101).replace("\n", "\r\n").encode("utf-8-sig"),
}


@pytest.mark.parametrize("forgotten", [False, True])
@pytest.mark.parametrize("id_field", ["id", None])
@pytest.mark.parametrize("count", [5, 40])
@pytest.mark.parametrize("edit", EDITS)
def test_after_an_edit_only_the_new_lines_run(edit, count, id_field, forgotten, path, caplog):
    old = list(range(10, 10 + count))
    path.write_text(lines(*old))
    source = Source(path, id_field)
    assert source.run() == old
    if forgotten:
        source.forget()
    path.write_bytes(EDITS[edit](old))
    assert source.run() == [100, 101]
    assert source.run() == []
    [warning] = caplog.records
    assert "orders.jsonl was edited" in warning.getMessage()


def test_a_deletion_alone_is_reported_once(path, caplog):
    path.write_text(lines(*range(40)))
    source = Source(path, None)
    source.run()
    path.write_text(lines(*range(30), *range(31, 40)))
    assert source.run() == source.run() == []
    path.write_text(lines(*range(30), *range(31, 41)))
    assert source.run() == [40]
    assert len(caplog.records) == 1


def test_an_inserted_line_runs_only_while_the_ids_are_remembered(path, caplog):
    path.write_text(lines(*range(40)))
    source = Source(path, "id")
    source.run()
    path.write_text(lines(100, *range(40)))
    assert source.run() == [100]
    source.forget()
    path.write_text(lines(101, 100, *range(40)))
    assert source.run() == []
    assert "changes above it do not run" in caplog.text


def test_a_new_file_with_the_same_header_and_footer_is_read_whole(path):
    path.write_text(lines("begin", 1, "end"))
    source = Source(path, None)
    source.run()
    path.write_text(lines("begin", 2, "end"))
    assert source.run() == [2]


def test_a_cursor_of_the_release_continues(path):
    path.write_text('{"id": 1}\n{"id": 2}\n')
    source = Source(path, None)
    source.cursor = {"offset": 10, "head": jsonl.blake2b(b'{"id": 1}\n', digest_size=12).hexdigest()}
    assert source.run() == [2]
    assert source.keys == {jsonl.blake2b(b'10\n{"id": 2}\n', digest_size=16).hexdigest()}


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_last_line_runs_once_whenever_its_line_end_comes(end, path):
    text = lines(1, 2).replace("\n", end)
    source = Source(path, None)
    ran = []
    for length in range(len(text) - 4, len(text) + 1):
        path.write_bytes(text[:length].encode())
        source.cursor = None  # as after a crash before the cursor was stored
        ran += source.run()
        assert ran == ([1, 2] if text[:length].rstrip().endswith("}") else [1])


def test_half_a_line_in_a_rotated_file_is_reported(path, caplog):
    path.write_text('{"id": 1}\n{"id": ')
    source = Source(path, "id")
    assert source.run() == [1]
    path.rename(f"{path}.1")
    path.write_text('{"id": 3}\n')
    assert source.run() == [3]
    assert "the line at byte 10 is no JSON" in caplog.text


def test_an_id_with_half_an_emoji_does_not_stop_the_source(path):
    path.write_text(lines("cut \ud83d", 2))
    assert Source(path, "id").run()[-1] == 2


def test_mixed_encodings_are_named(path, caplog):
    path.write_bytes(lines(1).encode() + lines(2).encode("utf-16-le"))
    assert Source(path, "id").run() == [1]
    assert "is not UTF-8 text (byte 0x00 at offset 1): save it as UTF-8" in caplog.text


def test_zeros_that_a_truncation_has_left_are_no_other_encoding(path):
    path.write_bytes(bytes(100) + lines(1, 2).encode())
    assert Source(path, "id").run() == [1, 2]


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("id_field", ["id", None])
def test_a_file_in_utf_16_loses_no_line_until_it_is_saved_as_utf_8(id_field, encoding, path):
    path.write_text(lines(1, 2))
    source = Source(path, id_field)
    assert source.run() == [1, 2]
    path.write_text(lines(1, 2, 3), encoding=encoding)
    with pytest.raises(PollInvalid, match=r"orders\.jsonl is not UTF-8 text: save it as UTF-8$"):
        source.run()
    path.write_text(lines(1, 2, 3))
    assert source.run() == [3]


def read_as_utf_16(path, id_field):
    """A source whose stored cursor is at the end of a file in UTF-16, and whose tasks are forgotten."""
    path.write_bytes(codecs.BOM_UTF16_LE + lines(1, 2).replace("\n", "\r\n").encode("utf-16-le"))
    source = Source(path, id_field)
    source.cursor = CURSOR_IN_UTF_16
    source.forget()
    return source


@pytest.mark.parametrize("id_field", ["id", None])
def test_a_stored_cursor_in_utf_16_finds_its_place_in_utf_8(id_field, path):
    source = read_as_utf_16(path, id_field)
    with pytest.raises(PollInvalid, match="save it as UTF-8"):
        source.run()
    path.write_text(lines(1, 2, 3))
    assert source.run() == [3]


def test_a_rotated_file_in_utf_16_stops_the_source_only_if_it_has_unread_lines(path):
    source = read_as_utf_16(path, None)
    rotated = path.rename(f"{path}.1")
    path.write_text(lines(4))
    assert source.run() == [4]
    source.cursor = CURSOR_IN_UTF_16
    rotated.write_bytes(rotated.read_bytes() + lines(3).encode("utf-16-le"))
    with pytest.raises(PollInvalid, match=r"orders\.jsonl\.1 is not UTF-8 text"):
        source.run()


@pytest.mark.anyio
async def test_a_replica_gives_the_retention_of_the_kind(path, tmp_path, monkeypatch):
    windows = []
    read_on = jsonl.read_on
    monkeypatch.setattr(jsonl, "read_on", lambda *given, **more: windows.append(given[-1]) or read_on(*given, **more))
    agent = new_agent("pond")
    agent.task("order", retention="1h")(lambda ctx, order: order["id"])
    agent.poll("1s", kind="order", name="orders")(follow_jsonl(path, "id"))
    path.write_text('{"id": 1}')
    async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
        assert await replica.handle("order/1").result("1m") == 1
    assert windows[0].now_s - windows[0].oldest_s == pytest.approx(3600)
