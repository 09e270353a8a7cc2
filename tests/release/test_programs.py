"""Generated, unchanged handlers act on the current code as on a release: posts and keys, effects, children, result.

Those of the latest release must do so from their start. Those that any release has begun must go on to the same end.
The reference is the release's uninterrupted run, since its own reruns may be wrong. On the current code, a post or an
effect whose input varies is inside `ctx.may_differ`, as the changelog prescribes.
"""

import difflib
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.release.old_release import LATEST, RELEASES, old_release
from tests.release.program import CURRENT
from tests.release.programs.generator import generate
from tests.release.rig import HERE, WAIT_S


def run(program, folder, **modes):
    """Run all handlers in each mode, in one process. A keyword names the data folder."""
    arguments = [f"{mode}:{name}" for name, mode in modes.items()]
    command = [sys.executable, "-P", str(HERE / "programs" / "runner.py"), *arguments]
    environment = program.environment(KIT_UPGRADED="1") if program is CURRENT else program.environment()
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=3 * WAIT_S)
    assert done.returncode == 0, done.stderr[-3000:]
    reports = {name: json.loads((folder / f"{name}.json").read_text()) for name in modes}
    assert all(Path(report["source"]).is_relative_to(program.source.resolve()) for report in reports.values())
    return reports


def actions(report, seed):
    """Those of one handler in their order, and those of its children, whose ids hold its own."""
    tasks = sorted(task for task in report["actions"] if re.search(rf"\bseed{seed}\b", task))
    return [f"{task}: {line}" for task in tasks for line in report["actions"][task]]


def compare(release, seeds, folder, **modes):
    """Run the handlers in these modes on the current code, and return its reports, which must match the reference."""
    for seed in seeds:
        (folder / f"seed{seed}.py").write_text(generate(release, seed))
    old = run(old_release(release), folder, reference="straight", handed_over="begin")
    new = run(CURRENT, folder, **modes)

    reference = old["reference"]
    assert reference["starts"] == len(seeds), "the reference was interrupted"
    assert sum(len(actions(reference, seed)) for seed in seeds) == sum(map(len, reference["actions"].values()))
    wrong = {}
    for seed in seeds:
        wanted = actions(reference, seed)
        assert wanted[-1].startswith(f"seed{seed}/1: result"), f"{wanted[-1]}\n{generate(release, seed)}"
        for name, report in new.items():
            if difference := list(difflib.unified_diff(wanted, actions(report, seed), release, name, lineterm="")):
                wrong.setdefault(name, []).append(seed)
                print(f"\n# seed {seed}", generate(release, seed), *difference, sep="\n")
    assert not wrong, f"the seeds that differ: {wrong}"
    return new


@pytest.mark.promise("Programs keep working")
@pytest.mark.seeds(slow=range(40), soak=range(40, 240))
def test_a_program_acts_as_on_the_latest_release(seeds, tmp_path):
    new = compare(LATEST, seeds, tmp_path, straight="straight", interrupted="interrupted", handed_over="interrupted")
    assert new["interrupted"]["starts"] > 2 * len(seeds), "no retry, or no unloading"


@pytest.mark.soak
@pytest.mark.seeds(slow=range(40), soak=range(40, 240))
@pytest.mark.parametrize("release", [name for name in RELEASES if name != LATEST])
def test_a_task_that_an_earlier_release_began_ends_as_it_would_have_there(release, seeds, tmp_path):
    new = compare(release, seeds, tmp_path, handed_over="interrupted")
    assert new["handed_over"]["starts"] >= len(seeds)
