"""The demo's results, counted at the feed and read from the replicas' task histories."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from datetime import datetime
from typing import Any

_CLAIM = re.compile(r"(\S+ \S+Z) (\S+) claimed it: ")


@dataclass(frozen=True, slots=True)
class Report:
    """The results of one run. Durations are in seconds."""

    messages: int
    """Messages that were sent."""
    posts: int
    """Posts that reached the feed, the repeated ones too."""
    lost: int
    """Messages that nobody answered."""
    doubled: int
    """Posts beyond the first for the same message."""
    fenced: int = field(default=0, kw_only=True)
    """Posts of a replaced owner that the feed refused. The one pause can catch one between the gate and the socket."""
    doubts: int
    """In-doubt effects: those that may or may not have happened when their replica died, paused or lost the response.
    """
    found: int
    """In-doubt effects resolved by a lookup that found the post."""
    resent: int
    """In-doubt effects resolved by resending, because the feed did not have the post."""
    skipped: int
    """In-doubt effects that were skipped."""
    takeover_s: float | None
    """From SIGKILL to the first claim, by a survivor, of a task that the dead replica had claimed and not finished.
    By the stamps of the claims, which have the precision of milliseconds. None: it had nothing unfinished."""
    taken_over: int
    """Tasks that survivors took over from the dead replica."""
    pause_takeover_s: float | None
    """The same from SIGSTOP: suspicion and grace pass first."""
    convergence_s: float | None
    """From the last event of the story, the healing of the cut or the last acknowledgement, whichever was later, until
    every replica reports that all tasks are finished and all have equal digests. None: that never came."""
    refused: int
    """Frames that a replica refused as invalid. Counts of killed processes are as of shortly before their death."""
    failed: int
    """Tasks that were given up after their last attempt."""
    replicas: int
    seed: int
    seconds: float
    """From the first message to the report, without the start of the processes."""

    @property
    def ok(self) -> bool:
        """Whether nothing went wrong."""
        return self.fault is None

    @property
    def fault(self) -> str | None:
        """What went wrong, if anything."""
        if self.convergence_s is None:
            return "the replicas did not come to agree"
        if self.fenced > min(1, self.resent):
            return "a replaced owner went on posting"
        return "not every message was answered once" if self.lost or self.doubled else None

    def as_json(self) -> dict[str, Any]:
        """For one line of JSON; durations rounded to milliseconds."""
        rows = asdict(self).items()
        return {name: round(value, 3) if isinstance(value, float) else value for name, value in rows}

    def rows(self) -> list[tuple[str, str]]:
        """The rows of the printed table."""
        settled = f"{self.found} found at the feed, {self.resent} sent again, {self.skipped} skipped"
        return [
            ("messages", f"{self.messages:,}"),
            ("posts", f"{self.posts:,}"),
            ("lost", f"{self.lost:,}"),
            ("doubled", f"{self.doubled:,}"),
            ("refused for their fence", f"{self.fenced:,}"),
            ("doubts", f"{self.doubts:,}" + (f" ({settled})" if self.doubts else "")),
            ("takeover after SIGKILL", f"{seconds(self.takeover_s)} ({self.taken_over} tasks)"),
            ("takeover in the pause", seconds(self.pause_takeover_s)),
            ("convergence", seconds(self.convergence_s)),
            ("refused frames", f"{self.refused:,}"),
            ("duration", seconds(self.seconds)),
        ]

    def meanings(self) -> list[tuple[str, str]]:
        """Explain the rows whose names do not say enough."""
        return [
            ("lost", "Messages without an answer at the feed. This must be 0."),
            ("doubled", "Posts that arrived again at the feed, which keeps duplicates. This must be 0."),
            (
                "refused for their fence",
                "Posts that the frozen replica sent late, and that the feed refused. One is allowed, if an in-doubt "
                "post was sent again.",
            ),
            ("doubts", "Posts that a fault left in doubt, and how they were resolved."),
        ]


def seconds(value: float | None) -> str:
    """A duration, or that there was none."""
    return "none" if value is None else f"{value:.3f} s"


def count_posts(ids: Iterable[str], posts: Sequence[dict[str, Any]]) -> tuple[list[str], dict[str, int]]:
    """(ids that were never answered, ids that were answered more than once with the number of extra posts).

    A post counts for the message that its body names, under whatever key it came.
    """
    answers = Counter(str(post["body"].get("to")) for post in posts if isinstance(post["body"], dict))
    lost = [name for name in ids if not answers[name]]
    return lost, {name: count - 1 for name, count in answers.items() if count > 1}


@dataclass(frozen=True, slots=True)
class Claimed:
    """A claim in a task's history, as `explain` prints it."""

    at: float
    """Unix seconds."""
    by: str


def claims_in(story: Iterable[str]) -> list[Claimed]:
    """The claims of a story, in its order."""
    return [
        Claimed(datetime.fromisoformat(match[1]).timestamp(), match[2])
        for match in map(_CLAIM.match, story)
        if match is not None
    ]


def takeover(stories: Iterable[Sequence[str]], of: str, since: float) -> list[float]:
    """Seconds from `since` to the first claim by another replica, for each story that has one; in ascending order.

    `stories` are those of tasks that the replica `of` had claimed and not finished at `since`, in unix seconds: when
    it was killed or stopped. A task whose outcome was on its way by then has no such claim.
    """
    since_ms = math.floor(since * 1000)  # stamps are whole milliseconds
    waits = []
    for story in stories:
        after = [claim.at for claim in claims_in(story) if claim.by != of and round(claim.at * 1000) >= since_ms]
        if after:
            waits.append(max(0.0, min(after) - since))
    return sorted(waits)
