"""A sync graph stores writes from a thread pool, so those of a task can come after later ones."""

import operator
import threading
from collections import defaultdict
from typing import Annotated, TypedDict

import pytest

pytest.importorskip("langchain")

from langgraph.config import get_config, get_store
from langgraph.func import task
from langgraph.graph import START, StateGraph
from langgraph.store.memory import InMemoryStore
from tests.integrations.langgraph.langgraph_apps import crash_everywhere

from actonce.integrations.langgraph import durable
from actonce.integrations.langgraph.checkpointer import Checkpointer

pytestmark = pytest.mark.slow


class State(TypedDict):
    files: Annotated[list, operator.add]


def write(name):
    """Adds the name to the state, and counts in the store how often that happened."""
    get_config()["configurable"]["__pregel_send"]([("files", [name])])
    item = get_store().get(("counts",), name)
    get_store().put(("counts",), name, {"count": item.value["count"] + 1 if item else 1})


@task
def inner():
    write("inner")


@task
def outer():
    inner().result()
    write("outer")


def first(state):
    outer().result()
    write("first")


def second(state):
    write("second")


def count(state):
    return {"files": [f"{item.key}={item.value['count']}" for item in get_store().search(("counts",))]}


def delay_writes(monkeypatch, late, until):
    """The writes with the name `late` wait for the event `until`. It must not come first, so they time out."""
    put = Checkpointer.put
    put_writes = Checkpointer.put_writes
    events = defaultdict(threading.Event)

    def late_put_writes(self, config, writes, task_id, task_path=""):
        names = [name for channel, value in writes if channel == "files" for name in value]
        if late in names:
            events[until].wait(0.1)
        put_writes(self, config, writes, task_id, task_path)
        for name in names:
            events[f"writes of {name}"].set()

    def noted_put(self, config, checkpoint, metadata, new_versions):
        result = put(self, config, checkpoint, metadata, new_versions)
        for name in checkpoint["channel_values"].get("files", ()):
            events[f"checkpoint with {name}"].set()
        return result

    monkeypatch.setattr(Checkpointer, "put", noted_put)
    monkeypatch.setattr(Checkpointer, "put_writes", late_put_writes)
    return events[until]


def run(graph):
    parts = list(graph.stream({"files": []}, stream_mode=["updates", "values"], version="v2"))
    updated = [name for part in parts if part["type"] == "updates" for name in part["data"]]
    return [sorted(parts[-1]["data"]["files"]), sorted(updated)]


@pytest.mark.parametrize(
    ("late", "until"),
    [
        ("inner", "writes of first"),
        ("inner", "checkpoint with first"),
        ("inner", "writes of second"),
        ("outer", "writes of first"),
        ("outer", "checkpoint with first"),
        ("outer", "writes of second"),
        ("first", "checkpoint with first"),
        ("first", "writes of second"),
    ],
)
def test_a_crash_neither_loses_nor_repeats_what_a_late_task_wrote_and_streamed(late, until, monkeypatch):
    builder = StateGraph(State).add_sequence([first, second, count]).add_edge(START, "first")
    expected = run(builder.compile(store=InMemoryStore()))
    assert {"inner", "inner=1"} <= set(expected[0])
    graph = durable(builder.compile())
    event = delay_writes(monkeypatch, late, until)

    def handler(ctx, _):
        event.clear()
        return run(graph)

    assert crash_everywhere(handler)[0] == expected
