"""Real replicas of `agent.py`, and the commands of an operator who deploys its versions."""

import json
import re
import subprocess
from collections import Counter
from pathlib import Path

from tests.release.program import CURRENT
from tests.release.rig import NAMES, WAIT_S, Rig

HERE = Path(__file__).resolve().parent
FLAGS = ("--preset=wan",)
"""On a busy machine, a stall must not pass for a partition."""


def source(*edits):
    code = (HERE / "agent.py").read_text()
    for edit in edits:
        code, count = re.subn(rf"(?m)^( *)# {edit}: ", r"\1", code)
        assert count, f"there is no edit {edit!r}"
    return code


class Shop(Rig):
    def __init__(self, folder):
        super().__init__(fixtures=HERE, folder=folder)
        (folder / "temporary").mkdir()

    def deploy(self, *edits, names=NAMES, program=CURRENT):
        """Kill all replicas, and start them with this version."""
        self.kill()
        (self.folder / "agent.py").write_text(source(*edits))
        for name in names:
            flags = [*FLAGS, *["--new"] * (name == "a")]
            self.start(name, *flags, join=names, program=program, PYTHONDONTWRITEBYTECODE="1")
        self.wait_for_route("/readyz")

    def command(self, *arguments):
        at = [] if "--backup" in arguments else [f"--at={self.address('a')}"]
        return [*CURRENT.command, *arguments, *at]

    def back_up(self, file, *options, program=CURRENT):
        """Back up replica a. Returns the options that make `check` read that file."""
        self.cli("journal", "backup", file, "--data=a", *options, program=program)
        return ["--backup", file]

    @property
    def environment(self):
        return CURRENT.environment(
            ROLE="BY A COMMAND", TMPDIR=str(self.folder / "temporary"), PYTHONDONTWRITEBYTECODE="1"
        )

    def run(self, *arguments):
        return subprocess.run(
            self.command(*arguments),
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )

    def check(self, *edits, options=()):
        """Runs `actonce check`, which must call nothing that leaves a trace, and remove its copy."""
        (self.folder / "new.py").write_text(source(*edits))
        done = self.run("check", "new.py:agent", *options)
        assert [line for line in self.trace() if line.endswith("BY A COMMAND")] == []
        assert list((self.folder / "temporary").iterdir()) == []
        assert "Traceback" not in done.stderr, done.stderr
        return done

    def findings(self, *edits, options=()):
        """By task, for those that do not simply fit."""
        done = self.check(*edits, options=["--json", *options])
        report = json.loads(done.stdout)
        assert done.returncode == (0 if report["ok"] else 1), done.stderr
        return {row["task"]: row for row in report["findings"]}

    def verdicts(self, *edits, options=()):
        return {task: row["verdict"] for task, row in self.findings(*edits, options=options).items()}

    def await_wait(self, task, *wanted):
        """Until the task waits for all these names, or types of waits without a name."""

        def waits():
            rows = (self.get("a", f"/explain/{task}") or {}).get("waiting_for") or []
            return set(wanted) <= {row[field] for row in rows for field in ("type", "name")}

        self.until(f"{task} to wait for {wanted}", waits)

    def signal(self, task, name="approval", value=True):
        self.post("a", "/signal", {"task": task, "name": name, "value": value})

    def actions(self):
        return Counter(self.trace())
