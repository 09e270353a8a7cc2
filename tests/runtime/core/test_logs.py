"""JSON logs of handlers on a real replica."""

import io
import json
import logging
import math

import pytest
from tests.agents import new_agent

from actonce import JsonLogFormatter, Replica, TaskFailed

log = logging.getLogger("bot")


@pytest.fixture
def lines():
    stream = io.StringIO()
    handler = logging.StreamHandler(stream)
    handler.setFormatter(JsonLogFormatter())
    logging.root.addHandler(handler)
    yield lambda: [json.loads(line) for line in stream.getvalue().splitlines()]
    logging.root.removeHandler(handler)


@pytest.mark.anyio
async def test_records_name_their_task_and_replica(lines, tmp_path):
    agent = new_agent("kevin")

    @agent.task("async")
    async def in_loop(ctx, payload):
        log.warning("async")
        await ctx.step("step", log.warning, "step")

    @agent.task("sync", retries=0)
    def in_thread(ctx, payload):
        log.warning("sync")
        raise ValueError("no")

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        await (await replica.submit("async", None, key="1")).result(60)
        log.warning("outside")
        with pytest.raises(TaskFailed):
            await (await replica.submit("sync", None, key="2")).result(60)
    found = [(line["message"][:22], line.get("replica"), line.get("task"), line.get("attempt")) for line in lines()]
    assert found == [
        ("async", "a", "async/1", 1),
        ("step", "a", "async/1", 1),
        ("outside", None, None, None),
        ("sync", "a", "sync/2", 1),
        ("task sync/2, attempt 1", "a", "sync/2", 1),
        ("task sync/2 failed for", "a", "sync/2", 1),
    ]


def test_any_record_is_one_line_of_json(lines, monkeypatch):
    ours = [handler for handler in logging.root.handlers if isinstance(handler.formatter, JsonLogFormatter)]
    monkeypatch.setattr(log, "handlers", ours)
    monkeypatch.setattr(log, "propagate", False)  # pytest-xdist cannot report a captured surrogate
    circle = []
    circle.append(circle)
    extra = {"task": "theirs", "circle": circle, "nan": math.nan, "keys": {(1,): 2}, "rows": [1]}
    log.warning("a\nb\x1b[2J\ud800", exc_info=ValueError("no"), extra=extra)
    (line,) = lines()
    assert line["message"] == "a\nb\x1b[2J\ud800"
    assert line["exception"] == "ValueError: no"
    assert line["extra"] == {"task": "theirs", "circle": "[[...]]", "nan": "nan", "keys": "{(1,): 2}", "rows": [1]}
    assert "task" not in line
