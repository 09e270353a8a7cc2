"""Markdown of measurements, and the places in `README.md` where it goes."""

from __future__ import annotations

import platform
import re
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Any

from actonce.lab.bench.figures import machine
from actonce.lab.bench.speed import spreads


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Lines of a table."""
    lines = [heads, ["---"] * len(heads), *rows]
    return [f"| {' | '.join(cell.replace('|', '/') for cell in line)} |" for line in lines]


def spread(found: Mapping[str, Any], name: str, digits: int = 0) -> str:
    """The median of a figure, and its least and largest where there were several runs."""
    least, most = found["spread"][name]
    if found["runs"] == 1:
        return f"{found[name]:,.{digits}f}"
    return f"{found[name]:,.{digits}f} ({least:,.{digits}f} to {most:,.{digits}f})"


def seconds(samples: Sequence[float | None], limit_s: float) -> str:
    """The median and the spread of times, where None stands for a run that reached the limit."""
    times_s = [{"s": sample} for sample in samples if sample is not None]
    if not times_s:
        return f"not in {limit_s:g} s"
    missed = len(samples) - len(times_s)
    note = f", and not in {limit_s:g} s in {missed} of {len(samples)} runs" if missed else ""
    return f"{spread(spreads(times_s), 's', 2)} s{note}"


def ratios(
    found: Mapping[str, Sequence[Mapping[str, float]]], figures: Mapping[str, str], title: str = ""
) -> list[str]:
    """A table of the first system's figures over those of each other system, divided within each round.

    Args:
        found: the figures of each system, round by round. A system may have stopped early, or lack a figure.
        figures: the head of each column, and the name of its figure.
        title: what the systems have in common, if the page has several such tables.
    """
    if len(found) < 2:
        return []
    first, *others = found

    def cell(other: str, name: str) -> str:
        pairs = zip(found[first], found[other], strict=False)
        rounds = [{name: ours[name] / theirs[name]} for ours, theirs in pairs if name in ours and theirs.get(name)]
        if not rounds:
            return "-"
        note = "" if len(rounds) == len(found[first]) else f" in {len(rounds)} of {len(found[first])} rounds"
        return spread(spreads(rounds), name, _digits(min(ratio[name] for ratio in rounds))) + note

    corner = f"{title}{': ' if title else ''}{first} divided by, in the same round"
    rows = [(other, *(cell(other, name) for name in figures.values())) for other in others]
    return ["", *table((corner, *figures), rows)]


def _digits(ratio: float) -> int:
    return 2 if ratio >= 0.1 else 4


def commit() -> str:
    """The measured commit of this checkout. Edits of documents and pictures do not count as changes."""

    def git(*arguments: str) -> str:
        folder = Path(__file__).parents[1]
        return subprocess.run(["git", *arguments], cwd=folder, capture_output=True, text=True, check=True).stdout

    try:
        is_changed = git("status", "--porcelain", "--", ".", ":!*.md", ":!*.png")
        name = git("rev-parse", "--short=8", "HEAD").strip()
    except OSError, subprocess.CalledProcessError:
        return "Commit unknown."
    return f"Commit {name}, with uncommitted changes." if is_changed else f"Commit {name}."


def conditions(runs: int) -> str:
    """Where and how it was measured: a sentence. Call it before measuring: it looks how busy the machine is."""
    found, system = machine(), f"{platform.system()} {platform.release().partition('-')[0]}"
    how = "One run." if runs == 1 else f"{runs} runs: medians (least to largest)."
    where = f"{found['cpus']} cores, load {found['load']} before it, {system}"
    build = "with PGO" if found["python_pgo"] else "without PGO"
    return f"{how} {where}, Python {found['python']} {build}, pycrdt {version('pycrdt')}. {commit()}"


def insert(text: str, key: str, lines: Sequence[str]) -> str:
    """`text` with these lines between the markers `<!-- results:KEY -->` and `<!-- /results:KEY -->`.

    Raises:
        KeyError: there are no such markers.
    """
    begin, end = f"<!-- results:{key} -->", f"<!-- /results:{key} -->"
    if begin not in text or end not in text:
        raise KeyError(f"benchmarks/README.md has no markers for the results of {key!r}")
    body = "\n".join(lines)
    return re.sub(f"{re.escape(begin)}.*?{re.escape(end)}", lambda _: f"{begin}\n{body}\n{end}", text, flags=re.DOTALL)
