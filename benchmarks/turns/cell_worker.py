"""A replica of a cell that runs turns."""

from __future__ import annotations

import asyncio
import os

from actonce.lab.bench.turns.worker import main
from actonce.lab.bench.turns.workload import Start

if __name__ == "__main__":
    cell = os.environ["CELL"]
    asyncio.run(main(prefix=cell, cell=cell, directory=Start.from_arguments().server))
