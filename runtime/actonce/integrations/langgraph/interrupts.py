"""Makes an answer count only for the value that was shown.

LangGraph resumes a node from its start, and gives each `interrupt` the next answer without looking at its value. Here
an answer to another value is passed over, so that the node asks again. The thread's own writes tell what was shown.

A trial run before the resume would not do: the value could change once more, and the node's first part would repeat.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from datetime import datetime
from types import FunctionType
from typing import Any, NamedTuple

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.serde.types import INTERRUPT, RESUME
from langgraph.errors import GraphInterrupt
from langgraph.types import Interrupt, interrupt
from pydantic import TypeAdapter, ValidationError

from actonce import ConfigError, NonRetryable
from actonce.integrations.langgraph.calls import REPEATED, current_node, number_call, tasks_in, unstored_graph
from actonce.integrations.langgraph.records import Writes
from actonce.integrations.langgraph.resuming import COMMAND_TASK
from actonce.integrations.langgraph.run import Run, graphs_in
from actonce.integrations.langgraph.shown import is_as_shown

ASKS_MAX = 3
NEEDS_VALUE = "Neither true nor false is a valid answer."
"""Marks the stored JSON schema of an interrupt. LangGraph validates only those that it has derived from a class."""
_CURE = "Take the value from the state or a tool's arguments, or compute it in a @task"


class _Question(NamedTuple):
    interrupt: Interrupt[Any]
    record: Writes


@functools.cache
def check_interrupts() -> None:
    """Wrap `interrupt` in place, since apps and middleware have imported it. Outside a durable run it is as before."""
    function: Any = interrupt
    original = FunctionType(function.__code__, function.__globals__, argdefs=function.__defaults__)
    original.__kwdefaults__ = function.__kwdefaults__
    function.__kwdefaults__ = {**(function.__kwdefaults__ or {}), "wrapper": functools.partial(_ask, original)}
    function.__code__ = _forward.__code__


def _forward(*args: Any, wrapper: Callable[..., Any], **options: Any) -> Any:
    return wrapper(*args, **options)


def _ask(original: Callable[..., Any], value: Any, **options: Any) -> Any:
    node = current_node()
    if node is None:
        return original(value, **options)
    run, config = node
    task = config["configurable"]["checkpoint_ns"]
    name = config.get("metadata", {}).get("langgraph_node")
    if run.options.approve and unstored_graph(run, config, keeps_old_keys=False):
        raise ConfigError(f"approve= cannot answer the node {name!r}: compile its graph without checkpointer=False")
    with run.session.lock:  # parallel calls must get their numbers in the order of their answers
        for _ in range(ASKS_MAX):
            number = number_call(run, config, "interrupt")
            try:
                answer = original(value, **options)
            except GraphInterrupt as question:
                if run.options.approve and _refuses_verdicts(options.get("response_schema")):
                    question.args[0][0].response_schema["$comment"] = NEEDS_VALUE
                raise
            if value is REPEATED or _was_shown(run, config, value, number):
                run.use_answer(task, number, root=config["configurable"]["checkpoint_map"][""])
                return answer
            if run.has_acted_on(task, number):
                raise NonRetryable(
                    f"the node {name!r} has acted on an answer, and now passes another value to that interrupt. {_CURE}"
                )
    raise NonRetryable(f"none of {ASKS_MAX} answers is for what the node {name!r} now passes to interrupt. {_CURE}")


def _refuses_verdicts(schema: Any) -> bool:
    if schema is None or isinstance(schema, dict):
        return False
    try:
        TypeAdapter(schema).validate_python(False)
    except ValidationError:
        return True
    return False


def _was_shown(run: Run, config: RunnableConfig, value: Any, number: int) -> bool:
    """True also for an answer that the app gave ahead, and for the earlier ones of an imported thread."""
    root = config["configurable"]["checkpoint_map"][""]
    edits = list(run.thread.task_writes("", root, COMMAND_TASK))
    if asked := _questions_of(run, config):
        if number < min(asked):
            return True
        shown = asked.get(number, [])
    else:
        earlier = _before_updates(run, root)
        shown = [one for record in earlier for ones in _questions_in(run, [record]).values() for one in ones]
        edits += earlier
        if not shown:
            return True
    written = [run.session.values.load(ref, run.serde) for one in edits for index, _, ref in one.writes if index >= 0]
    stored = run.serde.loads_typed(run.serde.dumps_typed(Interrupt(value))).value
    return any(
        is_as_shown(stored, one.interrupt.value, edits=written, asked_s=_asked_s(run, one.record)) for one in shown
    )


def _asked_s(run: Run, record: Writes) -> float:
    """A record without that time, as from another checkpointer, tells only when the superstep began."""
    checkpoint = run.thread.checkpoints[record.namespace].get(record.checkpoint)
    if record.asked_s or checkpoint is None:
        return record.asked_s
    body = run.serde.loads_typed((checkpoint.body.format, checkpoint.body.data))
    return datetime.fromisoformat(body["ts"]).timestamp()


def _before_updates(run: Run, checkpoint_id: str) -> list[Writes]:
    """`update_state` makes a checkpoint with new tasks. The questions, and its own writes, stay with the parent."""
    checkpoint = run.thread.checkpoints[""].get(checkpoint_id)
    if checkpoint is None or checkpoint.parent is None:
        return []
    if run.serde.loads_typed((checkpoint.metadata.format, checkpoint.metadata.data)).get("source") != "update":
        return []
    run.thread.find("", checkpoint.parent, root=None)
    return _before_updates(run, checkpoint.parent) + run.thread.writes_after("", checkpoint.parent)


def has_asked(run: Run, config: RunnableConfig) -> bool:
    """Whether the task with this config has called `interrupt` in an earlier run, as opposed to a subgraph of it."""
    own = Interrupt.from_ns(None, config["configurable"]["checkpoint_ns"])
    return any(one.interrupt.id == own.id for one in _questions_of(run, config).get(1, ()))


def _questions_of(run: Run, config: RunnableConfig) -> dict[int, list[_Question]]:
    """What the task with this config has asked last, by the number of the answer that it waited for."""
    options = config["configurable"]
    graphs = graphs_in(options["checkpoint_map"])
    with run.session.lock:
        for task in reversed(tasks_in(options["checkpoint_ns"])):
            for namespace, checkpoint in graphs.items():
                if asked := _questions_in(run, run.thread.task_writes(namespace, checkpoint, task)):
                    return asked
            if run.namespaces.issuperset(graphs):  # else its graph has no checkpoints, and its caller has asked
                break
    return {}


def _questions_in(run: Run, records: Iterable[Writes]) -> dict[int, list[_Question]]:
    load = functools.partial(run.session.values.load, serde=run.serde)
    asked = {}
    for record in records:
        refs = {channel: ref for _, channel, ref in record.writes}
        if INTERRUPT in refs:
            answers = load(refs[RESUME]) if RESUME in refs else []
            asked[len(answers) + 1] = [_Question(one, record) for one in load(refs[INTERRUPT])]
    return asked
