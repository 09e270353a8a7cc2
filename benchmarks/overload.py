"""Check that a mesh survives five times more people than it can serve.

python -m benchmarks.overload [--capacity 1000] [--factor 5] [--duration 30]

Three crowds of `actonce bench chats` follow each other on one mesh: half its capacity, the overload, and half again.
"""

from __future__ import annotations

import asyncio
import json
import math
import shutil
import tempfile
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

import click

from actonce import ActonceError
from actonce.lab.bench.chats.crowd import Crowd, Turn
from actonce.lab.bench.chats.run import DURATION_S, ChatMesh, allow_connections, repeated_model_calls
from actonce.lab.wire import Wire
from benchmarks.turns.systems import WORKERS

DRAIN_LIMIT_S = 180.0
READERS = 32
DELAY_FACTOR = 2.0
DELAY_MARGIN_S = 0.25
"""A delay is normal up to `DELAY_FACTOR` times that before the overload, plus this."""


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """Delays are those added to the first token."""

    acknowledged: int
    lost: int
    """Acknowledged turns without the right result at the end."""
    refusals: int
    errors_during: dict[str, int]
    """These fail no check: an overloaded mesh may turn readers away, as long as it finishes their turns."""
    errors_otherwise: dict[str, int]
    changed_views: int
    """Replicas whose view changed, as it does when one is taken for dead, however briefly."""
    repeated_model_calls: int
    peak_before_mb: int
    peak_mb: int
    """Of the largest replica."""
    p99_before_s: float
    p99_during_s: float
    p99_after_s: float

    def failures(self, memory_max_mb: int) -> list[str]:
        normal_s = DELAY_FACTOR * self.p99_before_s + DELAY_MARGIN_S
        was_overloaded = self.p99_during_s > normal_s or self.refusals or self.errors_during
        checks = (
            (self.lost, f"{self.lost} acknowledged turns were lost"),
            (self.changed_views, "a replica was taken for dead, or excluded"),
            (self.repeated_model_calls, f"{self.repeated_model_calls} model calls were repeated"),
            (self.peak_mb > memory_max_mb, f"a replica took {self.peak_mb} MB"),
            (self.p99_after_s > normal_s, f"the delay did not return below {normal_s:.2f} s"),
            (self.errors_otherwise, f"turns failed before or after the overload: {self.errors_otherwise}"),
            (not was_overloaded, "the mesh was not overloaded: raise --capacity"),
        )
        return [message for failed, message in checks if failed]


async def count_lost(acknowledged: Sequence[tuple[int, Turn]], limit_s: float = DRAIN_LIMIT_S) -> int:
    """Read every result again, and wait for those that are still due."""
    remaining = iter(acknowledged)
    intact = 0

    async def read() -> None:
        nonlocal intact
        for number, turn in remaining:
            with suppress(ActonceError):
                if await turn.result() == number:
                    intact += 1

    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await asyncio.gather(*(read() for _ in range(READERS)))
    return len(acknowledged) - intact


async def overload(mesh: ChatMesh, *, usual: int, peak: int, duration_s: float) -> Outcome:
    """Run the three crowds, each of other people."""
    before = Crowd(mesh.ask, range(usual))
    during = Crowd(mesh.ask, range(usual, usual + peak))
    after = Crowd(mesh.ask, range(usual + peak, 2 * usual + peak))
    await before.chat(duration_s)
    views = [await _view(port) for port in mesh.ports]
    peak_before_mb = await _peak_mb(mesh)
    await during.chat(duration_s, DRAIN_LIMIT_S)
    await after.chat(duration_s)
    acknowledged = before.acknowledged + during.acknowledged + after.acknowledged
    return Outcome(
        acknowledged=len(acknowledged),
        lost=await count_lost(acknowledged),
        refusals=during.refusals,
        errors_during=dict(during.errors),
        errors_otherwise=dict(before.errors + after.errors),
        changed_views=sum([await _view(port) != view for port, view in zip(mesh.ports, views, strict=True)]),
        repeated_model_calls=repeated_model_calls(mesh),
        peak_before_mb=peak_before_mb,
        peak_mb=await _peak_mb(mesh),
        p99_before_s=_p99_s(before),
        p99_during_s=_p99_s(during),
        p99_after_s=_p99_s(after),
    )


async def _view(port: int) -> object:
    """A replica's view, with the number that grows at each change."""
    with closing(Wire(port)) as wire:
        _, status = await wire.ask("GET", "/status", limit_s=DRAIN_LIMIT_S)
    return status["view"]


async def _peak_mb(mesh: ChatMesh) -> int:
    return int(max(usage["memory_bytes"] for usage in await mesh.all("usage")) / 1e6)


def _p99_s(crowd: Crowd) -> float:
    return round(crowd.delays()["first_token_added_p99_s"], 3)


@click.command(context_settings={"show_default": True})
@click.option("--capacity", type=click.IntRange(1), default=1_000, help="People that the mesh serves on this machine.")
@click.option("--factor", type=click.IntRange(2), default=5, help="The overload, as a multiple of that.")
@click.option("--duration", type=click.FloatRange(1), default=DURATION_S, help="Seconds for which each crowd asks.")
@click.option("--slots", type=click.IntRange(1), help="Fixed worker slots, in place of auto.")
@click.option("--memory-max", type=click.IntRange(1), default=500, help="MB that a replica may take.")
def main(capacity: int, factor: int, duration: float, slots: int | None, memory_max: int) -> None:
    """Print the outcome as JSON, and exit with 1 if a check fails."""

    async def run(folder: Path) -> Outcome:
        async with ChatMesh(folder, WORKERS, slots=slots or "auto") as mesh:
            return await overload(mesh, usual=math.ceil(capacity / 2), peak=capacity * factor, duration_s=duration)

    folder = Path(tempfile.mkdtemp(prefix="overload-"))
    try:
        allow_connections(capacity * factor)
        outcome = asyncio.run(run(folder))
    except ActonceError as error:
        failures = [str(error)]
    else:
        click.echo(json.dumps(asdict(outcome)))
        failures = outcome.failures(memory_max)
    if failures:
        raise click.ClickException(f"{'; '.join(failures)}. Logs and journals are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
