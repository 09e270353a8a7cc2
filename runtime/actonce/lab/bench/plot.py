"""Pictures of what `actonce bench convergence`, `growth` and `scale` found. Needs matplotlib: the extra `bench`."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from actonce.core.errors import ConfigError

SIZE_INCHES = (11.0, 4.5)
DOTS_AN_INCH = 120


def check_plot(path: Path) -> None:
    """Before an hour of measuring: can the picture be made at all?

    Raises:
        ConfigError: matplotlib is missing, or the file cannot be written there.
    """
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        raise ConfigError("--plot needs matplotlib, which is not installed: run `actonce install bench`") from None
    if path.suffix.lower() not in (".png", ".svg", ".pdf"):
        raise ConfigError(f"--plot {path}: a picture ends in .png, .svg or .pdf")
    if not path.absolute().parent.is_dir():
        raise ConfigError(f"--plot {path}: there is no folder {path.absolute().parent}")


def plot_convergence(path: Path, sweeps: Mapping[str, Sequence[Mapping[str, Any]]], title: str) -> None:
    """Draw tasks doubled, tasks delayed and the time to converge, with a bar for each guard and number of replicas.

    Raises:
        ConfigError: see `check_plot`; or the file could not be written.
    """
    check_plot(path)
    from matplotlib.figure import Figure
    from matplotlib.lines import Line2D
    from matplotlib.patches import Patch

    figure = Figure(figsize=SIZE_INCHES, layout="constrained")
    doubled, delayed, heals = figure.subplots(1, 3)
    width = 0.8 / len(sweeps)
    legend: list[Any] = []
    for number, (guard, sweep) in enumerate(sweeps.items()):
        places = [place + (number - (len(sweeps) - 1) / 2) * width for place in range(len(sweep))]
        style = {"width": width, "color": f"C{number}"}
        legend.append(Patch(color=f"C{number}", label=f"guard: {guard}"))
        for axes, key in ((doubled, "doubled"), (delayed, "delayed")):
            axes.bar_label(axes.bar(places, [row[key] for row in sweep], **style), fmt="{:,.0f}", color=f"C{number}")
        everywhere = [row["delayed_everywhere"] for row in sweep]
        delayed.bar(places, everywhere, width, fill=False, hatch="//", linewidth=0)
        refused = [row.get("refused", 0) for row in sweep]
        bars = delayed.bar(places, refused, bottom=[row["delayed"] for row in sweep], alpha=0.3, **style)
        delayed.bar_label(bars, [f"{count:,} refused" if count else "" for count in refused], color=f"C{number}")
        heals.bar(places, [row["heal_p50_s"] * 1000 for row in sweep], **style)
        for place, row in zip(places, sweep, strict=True):
            heals.plot([place] * row["trials"], [heal * 1000 for heal in row["heals_s"]], "k.")
    rows = [row for sweep in sweeps.values() for row in sweep]
    if any(row["delayed_everywhere"] for row in rows):
        legend.append(Patch(fill=False, hatch="//", label="ran on neither side"))
    legend.append(Line2D([], [], color="k", marker=".", linestyle="", label="one heal"))
    highest = max(max(row["tasks"], row["doubled"], row["delayed"] + row.get("refused", 0)) for row in rows)
    counts = (0, 1.1 * max(1, highest))
    doubled.set(title="Tasks doubled", ylabel=f"of {max(row['tasks'] for row in rows):,} tasks", ylim=counts)
    delayed.set(title="Tasks delayed until the heal,\non at least one side", ylim=counts)
    heals.set(title="Time to converge, median", ylabel="ms from the heal to equal digests", ylim=(0, None))
    sizes = [row["replicas"] for row in next(iter(sweeps.values()))]
    for axes in (doubled, delayed, heals):
        axes.set(xlabel="replicas", xticks=range(len(sizes)), xticklabels=sizes, xlim=(-0.7, len(sizes) - 0.3))
    figure.legend(handles=legend, loc="outside lower center", ncols=len(legend), frameon=False)
    _save(figure, path, title)


def plot_divergence(path: Path, rows: Sequence[Mapping[str, Any]], title: str) -> None:
    """Draw a row of panels for each guard: how far the replicas differ over time, the heal enlarged, and its CPU time.

    Raises:
        ConfigError: see `check_plot`; or the file could not be written.
    """
    check_plot(path)
    from matplotlib.figure import Figure
    from matplotlib.patches import Patch

    guards = list(dict.fromkeys(row["guard"] for row in rows))
    figure = Figure(figsize=(SIZE_INCHES[0], 1.2 + 2.5 * len(guards)), layout="constrained")
    panels = figure.subplots(len(guards), 3, sharex="col", sharey="col", squeeze=False, width_ratios=(5, 4, 3))
    end_ms = max(1.0, 1150 * max(max(row["network_p50_s"], row["pycrdt_network_s"]) for row in rows))
    for guard, (whole, heal, cpu) in zip(guards, panels, strict=True):
        sweep = [row for row in rows if row["guard"] == guard]
        _draw_divergence(whole, heal, sweep, end_ms)
        _draw_cpu(cpu, sweep)
        whole.set(ylabel=f"guard: {guard}\nentries missing")
    titles = ("The replica furthest behind", "The heal, enlarged: network time", "The heal: CPU time")
    labels = ("seconds since the cut", "ms since the heal", "length of the cut")
    for top, bottom, name, label in zip(panels[0], panels[-1], titles, labels, strict=True):
        top.set(title=name)
        bottom.set(xlabel=label)
    handles, _ = panels[0][1].get_legend_handles_labels()
    handles.append(Patch(color="k", label="plain pycrdt, measured"))
    figure.legend(handles=handles, loc="outside lower center", ncols=min(len(handles), 6), frameon=False)
    _save(figure, path, title)


def _draw_divergence(whole: Any, heal: Any, sweep: Sequence[Mapping[str, Any]], end_ms: float) -> None:
    for number, row in enumerate(sweep):
        times, lacking = zip(*row["divergence"], strict=True)
        style = {"where": "post", "color": f"C{number}", "zorder": 2 + len(sweep) - number}
        whole.step([at + row["cut_s"] for at in times], lacking, **style)
        label = f"cut of {row['partition_s']:g} s"
        heal.step([*(at * 1000 for at in times), end_ms], [*lacking, lacking[-1]], label=label, **style)
    bound_s = min(row["limit_trips_s"] + row["limit_transfer_s"] for row in sweep)
    heal.axvspan(0, bound_s * 1000, color="0.9", label="lower bound")
    heal.axvline(sweep[-1]["pycrdt_network_s"] * 1000, color="k", linestyle="--", label="plain pycrdt, calculated")
    heal.set(xlim=(0, end_ms))


def _draw_cpu(axes: Any, sweep: Sequence[Mapping[str, Any]]) -> None:
    places = range(len(sweep))
    for key, shift, colors, digits in (
        ("cpu_p50_s", -0.2, [f"C{place}" for place in places], "{:,.0f}"),
        ("pycrdt_cpu_s", 0.2, "k", "{:,.2f}"),
    ):
        bars = axes.bar([place + shift for place in places], [row[key] * 1000 for row in sweep], 0.4, color=colors)
        axes.bar_label(bars, fmt=digits, fontsize=8)
    axes.set(xticks=places, xticklabels=[f"{row['partition_s']:g} s" for row in sweep], ylabel="ms", ymargin=0.12)


def plot_growth(path: Path, rows: Sequence[Mapping[str, Any]], title: str) -> None:
    """Left: document and journal, beside one key a task; right: resident memory. By the number of tasks done.

    Raises:
        ConfigError: see `check_plot`; or the file could not be written.
    """
    check_plot(path)
    from matplotlib.figure import Figure

    figure = Figure(figsize=SIZE_INCHES, layout="constrained")
    tasks = [row["tasks"] for row in rows]
    sides = (
        (("document_bytes", "document"), ("journal_bytes", "disk"), ("naive_bytes", "one key a task, document")),
        (("rss_bytes", "three replicas"), ("naive_rss_bytes", "one key a task, three documents")),
    )
    names = ("MB on the wire, on the disk", "MB resident")
    for axes, lines, what in zip(figure.subplots(1, 2), sides, names, strict=True):
        for key, label in lines:
            sizes = [math.nan if row[key] is None else row[key] / 1e6 for row in rows]
            axes.plot(tasks, sizes, "k--" if key.startswith("naive") else "-", label=label)
        axes.set(xlabel="tasks done", ylabel=what, ylim=(0, None))
        axes.legend()
    _save(figure, path, title)


def plot_scale(path: Path, rows: Sequence[Mapping[str, Any]]) -> None:
    """Left: messages of a replica; right: how long, and how far. By the number of replicas, on a log axis.

    Raises:
        ConfigError: see `check_plot`; or the file could not be written.
    """
    check_plot(path)
    from matplotlib.figure import Figure

    figure = Figure(figsize=SIZE_INCHES, layout="constrained")
    left, right = figure.subplots(1, 2)
    sizes = [row["replicas"] for row in rows]
    sides = (
        (left, "messages_per_task", "a follower, for a task"),
        (left, "member_messages_per_task", "a member to followers, for a task"),
        (left, "idle_messages_per_s", "a follower, idle, each second"),
        (right, "formed_max_s", "until the last follower has a task, s"),
        (right, "heal_s", "heal after a fifth crashed, s"),
        (right, "hops_max", "links to a member, at most"),
    )
    for axes, key, label in sides:
        axes.plot(sizes, [row[key] for row in rows], "o-", label=label)
    left.plot(sizes, [math.log2(size) for size in sizes], "k--", label="log2 of the replicas")
    for axes, name in ((left, "messages that a replica sends"), (right, "")):
        axes.set(xlabel="replicas", xscale="log", ylabel=name, ylim=(0, None))
        axes.legend()
    _save(figure, path, "three members, the rest followers (simulated)")


def _save(figure: Any, path: Path, title: str) -> None:
    figure.suptitle(title)
    try:
        figure.savefig(path, dpi=DOTS_AN_INCH)
    except OSError as error:
        raise ConfigError(f"--plot {path}: {error}") from None
