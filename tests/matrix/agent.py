"""The example of the Matrix bot, as each replica of the tests runs it: its own token, its own folder for positions.

`ACTONCE_MATRIX_PLANT` names a bug to plant: one of the functions below.
"""

import json
import os
from functools import partial
from pathlib import Path
from unittest.mock import patch

from tests.matrix.environment import FOLDER, PLANT, TOKENS

from actonce import Agent, SourceContext
from actonce.channels.matrix import sink
from actonce.facade.status import partition_report
from actonce.lab.mesh import NAME
from actonce.model.loading import load_agent

EXAMPLE = Path(__file__).resolve().parents[2] / "runtime" / "examples" / "matrix_agent.py"

os.chdir(os.environ[FOLDER])
os.environ["MATRIX_TOKEN"] = json.loads(os.environ[TOKENS])[os.environ[NAME]]
# The trial is about what the server and the report make of answers from both sides of a partition.
with patch("actonce.Agent", partial(Agent, guard="available")):
    agent = load_agent(f"{EXAMPLE}:agent")


def keys() -> None:
    """Each replica makes a task of its own of each message."""
    from matrix_agent import rooms  # type: ignore[import-not-found]

    agent.sources.clear()

    @agent.source(name="room")
    async def planted(ctx: SourceContext) -> None:
        async for message in rooms.messages(f"{ctx.replica}.matrix-position"):
            await ctx.submit("answer", message, key=message["id"] + ctx.replica)


def ids() -> None:
    """Each replica has transaction ids of its own."""
    honest = sink.transaction_id
    sink.transaction_id = lambda key: honest(key + os.environ[NAME])


def blind() -> None:
    """A look into the room finds nothing."""

    async def lookup(self: sink.MatrixSink, key: str) -> None:
        return None

    sink.MatrixSink.lookup = lookup  # type: ignore[method-assign]


def silent() -> None:
    """The report leaves out what was sent twice."""
    partition_report.SECTIONS = {**partition_report.SECTIONS, "doubled": lambda state, keys: iter(())}


if PLANT in os.environ:
    {"keys": keys, "ids": ids, "blind": blind, "silent": silent}[os.environ[PLANT]]()
