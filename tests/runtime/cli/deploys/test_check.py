"""`actonce check` against real replicas with waiting tasks of every sort, and against their backups."""

import json
import signal
import subprocess
from itertools import count, islice

import pytest
from tests.marks import others_soak
from tests.processes import Terminal
from tests.release.old_release import old_release
from tests.runtime.cli.deploys.shop import Shop, source
from tests.runtime.storage.archives import execute

from actonce.cli.check import MEANINGS
from actonce.engine.dry_run.findings import Verdict
from actonce.features.replay.matching import CURE

pytestmark = pytest.mark.slow

FAULTS = ("raises", "sleeps", "blocks", "threads")
PLAIN = [f"plain/{how}" for how in FAULTS]
LARGE = "blob " * 5000


def fill(shop):
    shop.submit("remember/1")
    shop.outcome("remember/1")
    waiting = {"order/1": {"euros": 4}, "heavy/1": {"euros": 4}, "rich/1": LARGE, "timed/1": None, "branches/1": None}
    waiting |= dict(zip(PLAIN, FAULTS, strict=True))
    for task, payload in waiting.items():
        shop.submit(task, payload)
    shop.submit("chat/queued", "hello", delay=86_400)
    shop.submit("order/queued", {"euros": 4}, delay=86_400)
    shop.submit("chat/1", "hello")
    for how in ("step", "effect"):
        shop.submit(f"busy/{how}", how)
        shop.until("a busy task", lambda how=how: f"busy in a {how}" in shop.trace())
    shop.signal("rich/1", "first", LARGE)
    for task in waiting:
        shop.await_wait(task, "approval")
    shop.await_wait("branches/1", "sleep")
    shop.await_wait("chat/1", "message")


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with Shop(tmp_path_factory.mktemp("check")) as shop:
        shop.deploy(names=["a"])
        fill(shop)
        yield shop


def test_unchanged_code_fits_and_leaves_no_trace(shop):
    def facts():
        status = shop.get("a", "/status")
        return shop.trace(), status["degraded"], status["effects"], [row["name"] for row in status["replicas"]]

    before = facts()
    done = shop.check()
    assert (done.returncode, done.stdout, done.stderr) == (0, "open tasks: 14 (fits 14)\n", "printed by a handler\n")
    assert facts() == before
    assert shop.get("a", "/memory/runs") is None
    assert "actonce-check" not in json.dumps(shop.get("a", "/status"))


def test_an_inserted_post_or_step_is_found_with_its_line(shop):
    findings = shop.findings("insert", "step", "catch")
    lines = source("insert", "step", "catch").splitlines()
    assert {task: row["verdict"] for task, row in findings.items()} == dict.fromkeys(
        ["order/1", "heavy/1", "chat/1", "rich/1", "timed/1", "branches/1", *PLAIN], "diverges"
    )
    assert findings["order/1"]["why"] == (
        f"a new post to 'desk' comes before 'order/1/#1', which is recorded: {CURE}; the task would be held"
    )
    for task in ("rich/1", "timed/1"):
        assert findings[task]["why"].endswith("the task would fail")
    for task, code in {"order/1": "policy", "heavy/1": "policy", "chat/1": "moderate", "branches/1": "early"}.items():
        file, line = findings[task]["where"].split(":")
        assert (file, code in lines[int(line) - 1]) == ("new.py", True), task


def test_a_patch_passes_and_a_late_child_does_not(shop):
    assert shop.verdicts("patch", "late") == dict.fromkeys(PLAIN, "diverges")


def test_a_late_child_fails_the_check_even_if_its_kind_adapts(shop):
    adapting = source("late").replace('task("plain")', 'task("plain", on_changed="adapt")')
    (shop.folder / "late.py").write_text(adapting)
    done = shop.run("check", "late.py:agent", "--kind=plain")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "open tasks: 4 (diverges 4)")


def test_a_step_that_the_policy_adapts_to_passes_the_check(shop):
    adapting = source("step").replace('task("timed")', 'task("timed", on_changed="adapt")')
    (shop.folder / "adapting.py").write_text(adapting)
    done = shop.run("check", "adapting.py:agent", "--kind=timed")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "open tasks: 1 (adapts 1)")
    assert "it runs the new step 'moderate' before 'after'" in done.stdout


def test_a_changed_approval_would_be_asked_again(shop):
    dearer = source().replace("for {total}?", "for {total + 1}?").replace('"heavy", on_changed=HOLD', '"heavy"')
    (shop.folder / "dearer.py").write_text(dearer)
    done = shop.run("check", "dearer.py:agent", "--kind=heavy")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "open tasks: 1 (asks 1)")
    held = shop.run("check", "dearer.py:agent", "--kind=order")
    assert (held.returncode, "the task would be held" in held.stdout) == (1, True)


def test_a_reworded_post_fails_the_check(shop):
    (shop.folder / "reworded.py").write_text(source().replace('"sure?"', '"really?"'))
    done = shop.run("check", "reworded.py:agent", "--kind=chat")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "open tasks: 2 (diverges 1, fits 1)")
    assert "('chat/1/#1') was made with other input" in done.stdout


def test_a_terminal_is_told_what_the_verdicts_mean(shop):
    assert list(MEANINGS) == list(Verdict)
    (shop.folder / "reworded.py").write_text(source().replace('"sure?"', '"really?"'))
    at = f"--at=127.0.0.1:{shop.ports['a']}"
    with Terminal(shop.folder, "check", "reworded.py:agent", "--kind=chat", at) as terminal:
        terminal.expect(r"fits 1\)\s+diverges: the task would fail.+\s+fits: it continues")


def test_payloads_that_do_not_fit_and_missing_kinds(shop):
    misfits = dict.fromkeys(["order/1", "order/queued", "heavy/1"], "misfits")
    assert shop.verdicts("field", "remove") == misfits | dict.fromkeys(PLAIN, "unhandled")


def test_code_that_raises_or_hangs_outside_steps(shop):
    findings = shop.findings("faults", options=["--kind=plain", "--timeout=1"])
    assert {task: row["verdict"] for task, row in findings.items()} == dict(
        zip(PLAIN, ["raises", "hangs", "hangs", "hangs"], strict=True)
    )
    assert findings["plain/raises"]["why"] == "KeyError: 'setting'"


@pytest.mark.parametrize("is_backup", others_soak([False, True], but=[False]))
def test_sigterm_removes_the_copy(shop, is_backup):
    (shop.folder / "hanging.py").write_text(source().replace('ctx.emit("begun")', "await asyncio.sleep(1000)"))
    backup = shop.back_up("interrupted") if is_backup else []
    command = shop.command("check", "hanging.py:agent", "--timeout=1h", *backup)
    with subprocess.Popen(command, cwd=shop.folder, env=shop.environment, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr.readline() == "printed by a handler\n"
        process.send_signal(signal.SIGTERM)
    assert (process.returncode, list((shop.folder / "temporary").iterdir())) == (130, [])


def test_dormant_tasks_are_checked(tmp_path):
    def is_archived():
        for number in islice(fillers, 20):  # so that the log is compacted
            shop.submit(f"plain/{number}", "", delay=86_400)
        return execute(tmp_path / "a", "SELECT count(*) FROM archive_open WHERE due_ms AND kind != 'plain'") == [(3,)]

    fillers = count()
    with Shop(tmp_path) as shop:
        shop.deploy(names=["a"])
        shop.submit("order/1", {"euros": 4})
        shop.submit("order/queued", {"euros": 4}, delay=86_400)
        shop.submit("chat/1", "hello")
        shop.until("the tasks to be archived", is_archived)
        options = ["--json", "--kind=order", "--kind=chat"]
        report = json.loads(shop.check("insert", "step", options=options).stdout)
        assert json.loads(shop.check("insert", "step", options=[*options, *shop.back_up("archived")]).stdout) == report
    verdicts = {row["task"]: row["verdict"] for row in report["findings"]}
    assert (report["checked"], verdicts) == (3, {"order/1": "diverges", "chat/1": "diverges"})


def test_another_agent_is_refused(shop):
    (shop.folder / "other.py").write_text(source().replace('Agent("kit")', 'Agent("other")'))
    done = shop.run("check", "other.py:agent")
    assert (done.returncode, done.stderr) == (
        1,
        f"actonce: 127.0.0.1:{shop.ports['a']} runs agent 'kit', not 'other'\n",
    )


@pytest.mark.parametrize("edits", others_soak(["", "insert field remove", "step catch"], but=["insert field remove"]))
def test_a_backup_gets_the_report_of_its_mesh(shop, edits):
    backup = shop.back_up(f"backup for {edits!r}")
    live, stored = (shop.check(*edits.split(), options=["--json", *options]) for options in ([], backup))
    assert json.loads(stored.stdout)["checked"] == 14
    assert (stored.returncode, stored.stdout, stored.stderr) == (live.returncode, live.stdout, live.stderr)


def test_a_backup_still_fits_when_its_waits_and_retentions_have_passed(shop):
    backup = shop.back_up("last-year")
    later = "import time\nreal = time.time\ntime.time = lambda: real() + 400 * 86_400\n"
    (shop.folder / "later.py").write_text(later + "from agent import agent\n")
    done = shop.run("check", "later.py:agent", *backup)
    assert (done.returncode, done.stdout) == (0, "open tasks: 14 (fits 14)\n")


@pytest.mark.soak
def test_a_backup_that_lacks_a_blob_says_so(tmp_path):
    with Shop(tmp_path) as shop:
        shop.deploy(names=["a"])
        shop.submit("ship/1", LARGE, delay=86_400)
        shop.stop("a")
        [blob] = (tmp_path / "a" / "blobs").glob("*/*")
        blob.unlink()
        done = shop.check(options=[*shop.back_up("partial", "--skip-lost-blobs"), "--timeout=0.5"])
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "open tasks: 1 (hangs 1)")
    assert done.stderr.startswith("actonce: warning: partial lacks 1 of its large values")


@pytest.mark.soak
def test_a_running_mesh_of_the_last_release(tmp_path):
    with Shop(tmp_path) as shop:
        shop.deploy(names=["a"], program=old_release("0.9.0"))
        fill(shop)
        assert shop.verdicts() == {}
        assert shop.verdicts("late") == dict.fromkeys(PLAIN, "diverges")


@pytest.mark.soak
@pytest.mark.parametrize("release", ["0.2.0", "0.8.0"])
def test_an_older_mesh_is_refused_and_its_backup_is_checked(tmp_path, release):
    """Release 0.2.0 records no timeout, so the handler's must outlast a stall, or its wait may never begin."""
    with Shop(tmp_path) as shop:
        shop.deploy("old", "patient", names=["a"], program=old_release(release))
        fill(shop)
        refused = shop.check("patient")
        assert (refused.returncode, "runs a release before 0.9.0" in refused.stderr) == (1, True)
        assert "actonce journal backup FILE --data DIR" in refused.stderr
        assert "actonce check MODULE:AGENT --backup FILE" in refused.stderr

        backup = shop.back_up("old", program=old_release(release))
        assert shop.verdicts("patient", options=backup) == {}
        verdicts = shop.verdicts("insert", "step", "patient", options=backup)
        timed = [] if release == "0.2.0" else ["timed/1"]
        assert verdicts == dict.fromkeys(["order/1", "heavy/1", "chat/1", "rich/1", "branches/1", *timed], "diverges")
