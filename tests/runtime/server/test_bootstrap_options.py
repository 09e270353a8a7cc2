"""What `Replica(bootstrap_expect=)` needs of a real host: a seed list, a name, and a journal that keeps its promise."""

import socket
from contextlib import closing

import pytest
from tests.agents import new_agent

from actonce import ConfigError, Replica
from actonce.core.errors import JournalInUse
from actonce.core.journal import BOOTSTRAP, VIEW, Row
from actonce.server import seeds
from actonce.server.identity import default_folder, host_name
from actonce.server.seeds import SeedResolver
from actonce.storage.sqlite import store
from actonce.storage.sqlite.journal import open_store
from actonce.storage.sqlite.maintenance import held

pytestmark = pytest.mark.anyio


@pytest.fixture
def zone(monkeypatch):
    """The records by name. This host has the address 192.0.2.1. Nothing here opens a socket."""
    records = {
        "one": ["2001:db8::1", "192.0.2.1"],
        "two": ["2001:db8::2", "192.0.2.2"],
        "all": ["192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2"],
        "debian": ["127.0.1.1"],
    }

    async def look_up(host):
        if host[0].isdigit() or ":" in host:
            return [host]
        if host not in records:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return records[host]

    monkeypatch.setattr(seeds, "look_up", look_up)
    monkeypatch.setattr(seeds, "is_local", lambda host: host in ("192.0.2.1", "2001:db8::1", "127.0.1.1"))
    return records


@pytest.mark.parametrize(
    ("join", "listen", "advertise", "addresses", "own"),
    [
        ("one:1 two:1 gone:1", "0.0.0.0:1", None, "one:1 two:1 gone:1", "one:1"),
        ("one:1 one:2", "one:2", None, "one:1 one:2", "one:2"),
        ("all:1", "0.0.0.0:1", None, "192.0.2.1:1 192.0.2.2:1", "192.0.2.1:1"),
        ("all:1", "[::]:1", None, "[2001:db8::1]:1 [2001:db8::2]:1", "[2001:db8::1]:1"),
        ("all:1", "192.0.2.2:1", None, "192.0.2.1:1 192.0.2.2:1", "192.0.2.2:1"),
        ("debian:1 two:1", "192.0.2.1:1", None, "debian:1 two:1", "debian:1"),
        ("two:9 gone:9", "0.0.0.0:1", "192.0.2.2:9", "two:9 gone:9", "two:9"),
        ("two:1", "0.0.0.0:1", None, "two:1", ""),
        ("one:1", "127.0.0.1:1", None, "one:1", ""),
        ("nats://one:4222/mesh", "127.0.0.1:1", None, "", ""),
    ],
)
async def test_the_seed_list(zone, join, listen, advertise, addresses, own):
    found = await SeedResolver(join=join.split(), listen=listen, advertise=advertise).resolve()
    assert (found.addresses, found.own) == (set(addresses.split()), set(own.split()))


async def test_records_may_change_and_a_failed_lookup_changes_nothing(zone):
    resolver = SeedResolver(join=["all:1"], listen="0.0.0.0:1", advertise=None)
    await resolver.resolve()
    zone["all"] = ["192.0.2.1", "192.0.2.3", "192.0.2.4"]
    changed = await resolver.resolve()
    assert changed.addresses == {"192.0.2.1:1", "192.0.2.3:1", "192.0.2.4:1"}
    del zone["all"]
    assert await resolver.resolve() == changed


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"bootstrap_expect": 0}, "from 1 to 64"),
        ({"bootstrap_expect": "3"}, "from 1 to 64"),
        ({"bootstrap_expect": True}, "from 1 to 64"),
        ({"bootstrap_expect": 3}, "needs --join"),
        ({"bootstrap_expect": 1, "new": True}, "only one of them"),
        ({"bootstrap_expect": 1, "follow": True, "join": ["127.0.0.1:1"]}, "cannot bootstrap a mesh"),
    ],
)
def test_options_that_cannot_found_a_mesh_are_refused(options, message, tmp_path):
    with pytest.raises(ConfigError, match=message):
        Replica(new_agent("kevin"), data=tmp_path, **options)


def test_host_names_become_distinct_valid_names(monkeypatch, tmp_path):
    names = []
    for given in ("Web-1.Example", "a b", "a+b", "x" * 70 + "1", "x" * 70 + "2", "_", ""):
        monkeypatch.setattr(socket, "gethostname", lambda given=given: given)
        names.append(Replica(new_agent("kevin"), data=tmp_path).name)
    assert names[0] == "web-1.example"
    assert len(set(names)) == len(names)


def make_journal(folder, agent="kevin"):
    folder.mkdir(exist_ok=True)
    return open_store(folder, agent, folder.name, rejoin=False)


def test_the_folder_of_a_running_replica_is_not_taken_for_ones_own(tmp_path):
    with closing(make_journal(tmp_path / "neighbour")[0]), held(tmp_path / "neighbour"):
        assert default_folder(tmp_path, "kevin", joins=True) == tmp_path / host_name()
        with pytest.raises(JournalInUse, match="give this one --join"):
            default_folder(tmp_path, "kevin")
    assert default_folder(tmp_path, "kevin", joins=True) == tmp_path / "neighbour"


def test_the_journal_keeps_the_name_when_the_host_is_renamed(tmp_path):
    assert default_folder(tmp_path, "kevin") == tmp_path / host_name()
    make_journal(tmp_path / "before")[0].close()
    make_journal(tmp_path / "foreign", agent="other")[0].close()
    assert default_folder(tmp_path, "kevin") == tmp_path / "before"
    assert Replica(new_agent("kevin"), data=tmp_path / "before").name == "before"
    make_journal(tmp_path / "second")[0].close()
    assert default_folder(tmp_path, "kevin") == tmp_path / host_name()


def test_an_unreadable_journal_leaves_the_name_to_the_host(tmp_path):
    (tmp_path / store.FILE_NAME).write_bytes(b"not a journal" * 100)
    assert Replica(new_agent("kevin"), data=tmp_path).name == host_name()


@pytest.mark.parametrize(("later", "kept"), [([], b"second"), ([Row(VIEW, b"view")], b"")])
def test_a_snapshot_keeps_the_last_acceptance_until_there_is_a_view(later, kept, tmp_path):
    journal, _ = make_journal(tmp_path / "a")
    journal.append([Row(BOOTSTRAP, b"first"), Row(BOOTSTRAP, b"second"), *later])
    journal.snapshot(b"\0\0")
    journal.close()
    journal, recovered = make_journal(tmp_path / "a")
    journal.close()
    assert recovered.bootstrap == kept
