"""DBOS on Postgres, streaming from a step as https://docs.dbos.dev/ai/streaming describes.

A workflow starts in the process that reads its stream, without a queue. Readers are woken by LISTEN/NOTIFY.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncIterator

from dbos import DBOS, SetWorkflowID

from actonce.lab.bench.chats.model import ANSWER, generate
from benchmarks.chats.lines import History, serve
from benchmarks.turns.dbos_worker import START, WORKLOAD, launch

STREAM = "tokens"


@DBOS.step()
async def model(key: str, history: History) -> str:
    async for token in generate(WORKLOAD, key):
        await DBOS.write_stream_async(STREAM, token)
    return ANSWER


@DBOS.workflow()
async def chat(key: str, question: str, history: History) -> None:
    await model(key, history)
    await DBOS.close_stream_async(STREAM)  # or the reader would learn of the end only at its next poll


async def answer(key: str, question: str, history: History) -> AsyncIterator[str]:
    with SetWorkflowID(key):
        handle = await DBOS.start_workflow_async(chat, key, question, history)
    async for token in DBOS.read_stream_async(key, STREAM):
        yield token
    await handle.get_result()


if __name__ == "__main__":
    launch()
    gc.freeze()  # as our replicas do
    asyncio.run(serve(START, WORKLOAD, answer))
