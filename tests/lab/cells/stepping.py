"""The `actonce` command. A split removes the file `stop-at-STEP` when it reports that step, and awaits the next."""

import runpy
import time
from pathlib import Path

from actonce.cli import splitting
from actonce.features.cells.split import Split


def stepping(*, progress, **options):
    def report(one):
        progress(one)
        if (breakpoint_file := Path(f"stop-at-{one.step}")).exists():
            breakpoint_file.unlink()
            while not any(Path().glob("stop-at-*")):
                time.sleep(0.005)

    return Split(progress=report, **options)


if __name__ == "__main__":
    splitting.Split = stepping
    runpy.run_module("actonce", run_name="__main__")
