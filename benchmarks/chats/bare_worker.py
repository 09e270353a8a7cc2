"""The floor: an asyncio server that passes the model's tokens on, and stores nothing."""

from __future__ import annotations

import asyncio

from actonce.lab.bench.chats.model import generate
from actonce.lab.bench.turns.workload import Start, Workload
from benchmarks.chats.lines import serve

if __name__ == "__main__":
    start = Start.from_arguments()
    workload = Workload(start)
    asyncio.run(serve(start, workload, lambda key, question, history: generate(workload, key)))
