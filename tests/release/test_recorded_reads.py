"""On real processes, a task that has read shared memory goes on after a restart, also in a worker or from 0.6.0."""

import pytest
from tests.processes import WAIT_S, Replicas
from tests.release.old_release import old_release

from actonce import SyncClient

AGENT = """
from actonce import Agent

agent = Agent("notes", replay="exact")

@agent.task("note")
def note(ctx, text):
    ctx.memory["latest"] = text
    ctx.memory.list("notes").append(text)
    ctx.memory.map("fields")[text] = text
    ctx.memory.set("seen").add(text)
    ctx.memory.counter("count").add()
    ctx.memory.text("file").append(text + "\\n")

@agent.task("digest", executor="process", conversation=lambda _: "digests")
def digest(ctx, _):
    notes, file = ctx.memory.list("notes"), ctx.memory.text("file")
    summary = ctx.step("summarise", sorted, [notes.pop(0) for _ in range(len(notes))])
    file.set(ctx.step("tidy", str.upper, ctx.step("read", lambda: str(file))))
    ctx.wait_for("approval")
    return summary

READS = {
    "register": lambda memory: memory["latest"],
    "list": lambda memory: list(memory.list("notes")),
    "last": lambda memory: memory.list("notes").last(5),
    "index": lambda memory: memory.list("notes")[-1],
    "length": lambda memory: len(memory.list("notes")),
    "map": lambda memory: [memory.map("fields")[key] for key in memory.map("fields")],
    "set": lambda memory: list(memory.set("seen")),
    "member": lambda memory: "two" in memory.set("seen"),
    "counter": lambda memory: memory.counter("count").value,
}

@agent.task("branch")
def branch(ctx, read):
    value = READS[read](ctx.memory)
    ctx.step("saw-" + "".join(filter(str.isalnum, str(value))), int)
    ctx.wait_for("approval")
    return value
"""
FIRST_READS = {
    "register": "one",
    "list": ["one"],
    "last": ["one"],
    "index": "one",
    "length": 1,
    "map": ["one"],
    "set": ["one"],
    "member": False,
    "counter": 1,
}


def across_a_restart(folder, kind, payloads, **first_start):
    """Return the results of tasks that wait while a note arrives and the replica is killed, and the notes left."""
    (folder / "bot.py").write_text(AGENT)
    with Replicas(folder) as replicas:
        replicas.start("a", **first_start)
        with SyncClient(replicas.addresses["a"]) as client:
            client.submit("note", "one").result(WAIT_S)
            tasks = [client.submit(kind, payload).id for payload in payloads]
            replicas.processes["a"].until(
                "the waits", lambda: all(client.explain(task)["waiting_for"] for task in tasks), WAIT_S
            )
            client.submit("note", "two").result(WAIT_S)
        replicas.kill("a")
        replicas.run(["run", "bot.py:agent", "--name", "a", "--listen", "127.0.0.1:0"])
        with SyncClient(replicas.addresses["a"]) as client:
            for task in tasks:
                client.signal(task, "approval", True)
            results = [client.result(task, WAIT_S) for task in tasks]
            return results, [client.recall(name)["value"] for name in ("notes", "file")]


@pytest.mark.soak
def test_a_digest_in_a_worker_process_keeps_a_newer_note(tmp_path):
    assert across_a_restart(tmp_path, "digest", [None]) == ([["one"]], [["two"], "ONE\ntwo\n"])


@pytest.mark.slow
def test_tasks_go_on_with_the_reads_that_release_0_6_0_recorded(tmp_path):
    results, _ = across_a_restart(tmp_path, "branch", FIRST_READS, program=old_release("0.6.0"))
    assert dict(zip(FIRST_READS, results, strict=True)) == FIRST_READS
