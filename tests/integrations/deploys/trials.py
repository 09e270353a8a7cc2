"""The two trials: deploy edits while tasks wait, and restart an installed app at every wait."""

import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.integrations.deploys import verdict
from tests.integrations.deploys.catalog import App, Request
from tests.integrations.deploys.edits import NO_EDIT, Edit
from tests.integrations.deploys.installs import WAYS, as_folder
from tests.integrations.deploys.stage import Stage


@dataclass(frozen=True)
class Run:
    """What became of one request."""

    request: Request
    outcome: str
    reason: str
    predicted: str = ""
    """The verdict of `actonce check`."""

    @property
    def was_predicted(self) -> bool:
        return verdict.PREDICTIONS.get(self.predicted) == self.outcome


def deploy(app: App, edits: Sequence[Edit], policy: str, folder: Path) -> Iterator[tuple[Edit, list[Run]]]:
    """The old version starts once. Each edit is checked against it, and deployed on a copy of what it has left."""
    installs = []
    for number, edit in enumerate(edits):
        installs.append(as_folder(app, folder / f"code-{number}"))
        edit.apply(folder / f"code-{number}" / app.name)

    with Stage(app, folder / "old", as_folder(app, folder / "code-old"), policy) as old:
        for request in app.requests:
            old.submit(request)
        for request in app.requests:
            old.answer(request, request.answered_before)
        reports = [old.check(install) for install in installs]

    for number, (edit, install, report) in enumerate(zip(edits, installs, reports, strict=True)):
        with Stage(app, shutil.copytree(old.folder, folder / f"new-{number}"), install, policy) as new:
            endings = [new.answer(request) for request in app.requests]
        runs = []
        for request, ending in zip(app.requests, endings, strict=True):
            outcome, reason = verdict.judge(app, new.lines(request), ending, request.result if edit is NO_EDIT else "")
            runs.append(Run(request, outcome, reason, verdict.predicted(report, new.task(request))))
        yield edit, runs


def restart(app: App, way: str, policy: str, folder: Path) -> list[Run]:
    """The code stays the same, so each request must have its known result."""
    stage = Stage(app, folder / "work", WAYS[way](app, folder / "code"), policy)
    with stage:
        for request in app.requests:
            stage.submit(request)
        endings = [stage.answer(request, 0) for request in app.requests]
    for _ in range(app.approvals):
        with stage:
            endings = [stage.answer(request, 1) for request in app.requests]

    runs = []
    for request, ending in zip(app.requests, endings, strict=True):
        runs.append(Run(request, *verdict.judge(app, stage.lines(request), ending, request.result)))
    return runs
