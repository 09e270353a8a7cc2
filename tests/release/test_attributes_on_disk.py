"""On real processes, attributes and calls leave every file with their task, and searches outlast a restore."""

import itertools
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from tests.release.markers import files_with_marker
from tests.release.rig import HERE, LARGE_VALUE, WAIT_S, Rig

from actonce import CallRefused, SyncClient
from actonce.core.attributes import search_terms
from actonce.core.errors import WrongState

pytestmark = pytest.mark.slow

MARKER = "passport-X7741"
ATTRIBUTES = {"owner": f"{MARKER} submitted", "note": f"{MARKER} last"}
"""Those that `fill_account` leaves."""
fillers = itertools.count()


@pytest.fixture
def rig(tmp_path):
    with Rig(fixtures=HERE / "attributes", folder=tmp_path) as rig:
        yield rig


@pytest.fixture
def client(rig):
    with SyncClient(rig.address("a")) as client:
        yield client


def start(rig, names, *flags):
    for name in names:
        rig.start(name, *["--new"] * (name == "a"), *flags, join=names)
    rig.wait_for_route("/readyz")


def fill_account(client, kind, key, marker=MARKER, **options):
    """Leave an open task with replaced attributes, a refusal, and a small and a large answer."""
    account = client.submit(kind, None, key=key, attributes={"owner": f"{marker} submitted"}, **options)
    with pytest.raises(CallRefused):
        account.call("note", [f"{marker} refused", "refuse"])
    assert len(account.call("note", [f"{marker} large", 10_000])) > len(LARGE_VALUE)
    assert account.call("note", [f"{marker} last", 1], key="last") == f"{marker} last"
    return account


def finish(account):
    account.signal("close")
    account.result(WAIT_S)
    return account


def tasks_in(rig, name, query):
    with closing(sqlite3.connect(f"file:{rig.folder / name / 'journal.db'}?mode=ro", uri=True)) as db:
        return {key.decode().removeprefix("t") for [key] in db.execute(query)}


def indexed_tasks(rig, name):
    return tasks_in(rig, name, "SELECT task FROM archive_terms")


def compact_until(rig, what, condition, *, step_bytes=1):
    """A replica compacts its log, and takes a snapshot, only once those have grown."""

    def has_happened():
        for name in rig.processes:
            task = rig.submit(f"filler/{next(fillers)}", [150, step_bytes], at=name)["task"]
        rig.outcome(task)
        return all(map(condition, rig.processes))

    rig.until(what, has_happened)


def archive(rig, *tasks):
    compact_until(rig, "the archive", lambda name: indexed_tasks(rig, name) >= {task.id for task in tasks})


def files_with_terms(rig, names):
    terms = [term.decode("latin-1") for term in search_terms(ATTRIBUTES)]
    return [file for term in terms for file in files_with_marker(rig, names, marker=term)]


def found(client, **where):
    return {row["task"] for row in client.tasks(where=where)}


def test_an_erasure_removes_them_from_finished_waiting_and_running_tasks(rig, client):
    start(rig, "ab")
    finished = finish(fill_account(client, "account", "finished", conversation="ada"))
    other = finish(fill_account(client, "account", "other", marker="tea", conversation="bob"))
    archive(rig, finished, other)
    waiting = fill_account(client, "account", "waiting", conversation="ada")
    running = client.handle(waiting.call("note", [f"{MARKER} child", "spawn"]))
    with ThreadPoolExecutor() as pool:
        callers = [
            pool.submit(waiting.call, "never taken", MARKER, timeout_s=WAIT_S),
            pool.submit(running.call, "hold", MARKER, timeout_s=WAIT_S),
        ]
        rig.until("the running task's attributes", lambda: running.attributes().get("held") == MARKER)
        rig.until("the open call", lambda: "never taken" in str(client.export_conversation("account", "ada")))
        for name in "ab":
            assert files_with_marker(rig, name)
            assert files_with_terms(rig, name)

        client.erase_conversation("account", "ada")
        rig.until("the erasure", lambda: not client.erasure("account", "ada")["pending"])
        for caller in callers:
            with pytest.raises(WrongState):
                caller.result()
    for task in (finished, waiting, running):
        assert task.attributes() == {}
        with pytest.raises(WrongState):
            task.call("note", [f"{MARKER} last", 1], key="last")
    assert found(client, **ATTRIBUTES) == found(client, held=MARKER) == set()
    assert files_with_marker(rig, "ab") == files_with_terms(rig, "ab") == []

    rig.kill()
    start(rig, "ab")
    assert found(client, note="tea last") == {other.id}
    assert other.call("note", ["tea last", 1], key="last") == "tea last"
    assert files_with_marker(rig, "ab") == files_with_terms(rig, "ab") == []


def test_they_expire_with_their_task(rig, client):
    start(rig, "ab")
    brief = fill_account(client, "brief", "1")
    kept = finish(fill_account(client, "account", "kept", marker="tea"))
    archive(rig, finish(brief), kept)
    assert files_with_terms(rig, "ab")
    rig.kill()
    start(rig, "ab", "--forget-after=5s")
    compact_until(rig, "the expiry", lambda name: indexed_tasks(rig, name) == {kept.id})
    assert found(client, **ATTRIBUTES) == set()

    # As with a payload, the bytes stay in the journal until its next snapshot, and in a blob until that is collected.
    def is_overwritten(name):
        return all("blobs" in file.parts for file in files_with_marker(rig, name))

    compact_until(rig, "a snapshot", is_overwritten, step_bytes=10_000)
    assert files_with_terms(rig, "ab") == []
    for name in "ab":
        assert tasks_in(rig, name, "SELECT key FROM archive_blobs") == {kept.id}


def test_a_search_works_after_a_backup_an_export_and_a_salvage(rig, client):
    start(rig, "a")
    archived = finish(fill_account(client, "account", "archived"))
    archive(rig, archived)
    waiting = fill_account(client, "account", "waiting")
    rig.cli("journal", "backup", "backup.actonce", "--data=a")
    rig.stop("a")
    rig.cli("journal", "export", "export.actonce", "--data=a")

    def assert_is_whole():
        start(rig, "a")
        assert archived.id in indexed_tasks(rig, "a")
        assert found(client, **ATTRIBUTES) == {archived.id, waiting.id}
        assert archived.call("note", [f"{MARKER} last", 1], key="last") == f"{MARKER} last"
        assert waiting.call("note", ["next", 1]) == "next"
        assert found(client, note="next") == {waiting.id}
        rig.kill()

    with closing(sqlite3.connect(rig.folder / "a" / "journal.db")) as db, db:
        db.execute("UPDATE archive SET data = x'00' WHERE CAST(key AS TEXT) LIKE 'tfiller/%'")
        db.execute("DROP TABLE archive_terms")
    assert "repaired" in rig.cli("journal", "repair", "--accept-loss", "--data=a")
    assert_is_whole()
    for source in ("backup", "export"):
        (rig.folder / "a").rename(rig.folder / f"before-{source}")
        rig.cli("journal", "import", f"{source}.actonce", "--data=a", "--agent=kit", "--name=a")
        assert_is_whole()
