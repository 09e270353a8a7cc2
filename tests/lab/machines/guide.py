"""The example agent and the manual's commands for a server and a laptop, and a verdict on what its relay saw."""

from collections import Counter
from datetime import datetime
from itertools import pairwise

from tests.docs.pages import DOCS, blocks, commands

BLOCKS = blocks(DOCS / "operations" / "replicas.md")
EXAMPLE = DOCS.parent / "examples" / "two_machines" / "bot.py"
CODE = EXAMPLE.read_text(encoding="utf-8")
NAMES = ("server", "witness", "laptop")
LIMIT, WINDOW_S = 20, 10
DIGEST_S = 60
CAN_LOSE_ONE = "the mesh can lose any one replica now"


def command(text):
    """Return the guide's only command that contains this text."""
    lines = [line for language, block in BLOCKS if language == "console" for line in commands(block)]
    (found,) = (line for line in lines if text in line)
    return found


def replies(posts):
    return [post for post in posts if post.body.get("text", "").startswith("You said: ")]


def digests(posts):
    return [post for post in posts if "digest" in post.body]


def unanswered(said, posts):
    return {f"You said: {text}" for text in said} - {post.body["text"] for post in replies(posts)}


def busiest_window(posts):
    """Return the most replies that arrived within one window of the rate limit."""
    times = [post.at for post in replies(posts)]
    return max((sum(start <= at < start + WINDOW_S for at in times) for start in times), default=0)


def wrong_notes(said, notes):
    return _not_once("note", [f"- {text}" for text in said if text.startswith("Remember")], notes.splitlines())


def violations(said, posts, *, skips=0):
    """Judge the relay's posts, whose last digest must have begun after the last reply.

    Args:
        skips: how often time was skipped, which leaves a gap in the digests.
    """
    found = _not_once("reply", [f"You said: {text}" for text in said], [post.body["text"] for post in replies(posts)])
    slots = [post.body["digest"] for post in digests(posts)]
    found += _not_once("digest", set(slots), slots)
    times = sorted(map(datetime.fromisoformat, slots))
    gaps = [f"no digest between {a} and {b}" for a, b in pairwise(times) if (b - a).total_seconds() > DIGEST_S]
    if len(gaps) > skips:
        found += gaps
    found += wrong_notes(said, digests(posts)[-1].body["notes"]) if slots else ["no digest came"]
    if (busiest := busiest_window(posts)) > LIMIT:
        found.append(f"{busiest} replies came within {WINDOW_S} s")
    return found


def _not_once(what, expected, seen):
    expected, seen = Counter(expected), Counter(seen)
    return [f"the {what} {text!r} came {seen[text]} times" for text in expected | seen if seen[text] != expected[text]]
