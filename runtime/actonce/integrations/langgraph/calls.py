"""Tool calls and effects within a node, which must not repeat when the node runs again, and the keys of model calls.

LangGraph reruns a whole node after a takeover, an interrupt or an error. Each call that has finished is therefore
recorded in the thread, under a key made from the id of the node's task, and a rerun gets its result.

LangGraph numbers a node's interrupts, subgraphs and tasks in the order of their calls. A call that is skipped repeats
its interrupts, so that the answers stay with their questions. A tool call that ran a subgraph or a task is not skipped:
those have checkpoints of their own.
"""

from __future__ import annotations

import dataclasses
import functools
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import var_child_runnable_config
from langgraph.checkpoint.serde.types import RESUME
from langgraph.types import interrupt

from actonce import EffectInDoubt
from actonce.integrations.langgraph.journal import left
from actonce.integrations.langgraph.records import Call, StorePut
from actonce.integrations.langgraph.run import Run, current_run, graphs_in
from actonce.integrations.langgraph.values import digest

SCRATCHPAD = "__pregel_scratchpad"
RUNTIME = "__pregel_runtime"
SEND = "__pregel_send"
_COUNTERS = ("interrupt_counter", "subgraph_counter", "call_counter")
REPEATED = ("the question of a finished call",)
"""A skipped call passes this to `interrupt`, and takes its answers unchecked."""

_enclosing: ContextVar[tuple[str, str]] = ContextVar("actonce_langgraph_call", default=("", ""))
"""The task and the key of the recorded call that runs here."""
_enclosing_calls: ContextVar[tuple[NodeCall, ...]] = ContextVar("actonce_langgraph_calls", default=())


def enclosing_work() -> tuple[str, ...]:
    """The ids of the tasks, and the keys of the calls, that run here. Once any has finished, this cannot rerun."""
    options = (var_child_runnable_config.get() or {}).get("configurable", {})
    return tuple(filter(None, [*tasks_in(options.get("checkpoint_ns", "")), *enclosing_calls()]))


def enclosing_calls() -> list[str]:
    """The keys of the tool calls and effects that run here, outermost first."""
    return [call.key for call in _enclosing_calls.get()]


def enclosing_tool() -> Any:
    """Return the tool of a `ToolNode` if its call is the innermost that runs here, or else None."""
    calls = _enclosing_calls.get()
    return calls[-1].tool if calls else None


def put_in_store(run: Run, put: StorePut) -> None:
    """Write to the store for the work that runs here."""
    for call in _enclosing_calls.get():
        call.puts.append(put)
    run.add_store_put(put, until=enclosing_work())


def tasks_in(namespace: str) -> tuple[str, ...]:
    """The ids of the tasks that a namespace names."""
    return tuple(part.rpartition(":")[2] for part in namespace.split("|") if ":" in part)


@dataclasses.dataclass(frozen=True, slots=True)
class _Sender:
    """Stands in for the function by which a task's code writes to the state, and notes the writes of each call."""

    send: Callable[[Any], None]
    owners: tuple[NodeCall, ...] = ()
    """The calls whose config holds it, for a thread that has that and no context variables."""

    def __call__(self, writes: Any) -> None:
        writes = list(writes)
        for call in _enclosing_calls.get() or self.owners:
            if call.sender.send is self.send:
                call.writes += [(channel, value) for channel, value in writes if channel != RESUME]
        self.send(writes)


class NodeCall:
    """One tool call or effect, in the node that has this config."""

    def __init__(self, run: Run, config: RunnableConfig, name: str, tool: Any = None) -> None:
        self.tool = tool
        self._run = run
        self._uses = Counter[str]()
        self._checkpoints: dict[str, str] = config["configurable"]["checkpoint_map"]
        with run.session.lock:
            unstored = unstored_graph(run, config)
            self._task = unstored or config["configurable"]["checkpoint_ns"]
            task, enclosing = _enclosing.get()
            place = f"{enclosing if task == self._task else self._task} {name}"
            number = number_call(run, None if unstored else config, place)
            self.key = digest(f"{place} {number}".encode(errors="replace")).hex()
            self._record = run.thread.calls.get(self.key)
            options = config["configurable"]
            if not isinstance(options[SEND], _Sender):  # the node may pass its own config to an effect
                options[SEND] = _Sender(options[SEND])
        self.sender: _Sender = options[SEND]
        self.writes: list[tuple[str, Any]] = []
        self.puts: list[StorePut] = []
        self._original = config
        self.config = self._counting(config)

    @property
    def is_finished(self) -> bool:
        return self._record is not None and self._record.result is not None

    @property
    def pauses(self) -> int:
        return 0 if self._record is None else self._record.pauses

    @property
    def answers(self) -> int:
        return self._uses["interrupt_counter"]

    @property
    def can_be_skipped(self) -> bool:
        return not self._uses["subgraph_counter"] and not self._uses["call_counter"]

    def recorded_result(self) -> Any:
        assert self._record is not None
        assert self._record.result is not None
        self.repeat_interrupts(self._record.answers)
        with self._run.session.lock:
            self._run.mutations.skip({self.key})
        if self._record.writes is not None:
            self.sender(self._run.session.values.load(self._record.writes, self._run.serde))
        return self._run.session.values.load(self._record.result, self._run.serde)

    def repeat_interrupts(self, count: int) -> None:
        with _configured(self._original):
            for _ in range(count):
                interrupt(REPEATED)

    @contextmanager
    def running(self) -> Iterator[None]:
        with self._run.session.lock:
            self._run.mutations.begin(self.key, enclosing_work())
        token = _enclosing.set((self._task, self.key))
        outer = _enclosing_calls.set((*_enclosing_calls.get(), self))
        try:
            with _configured(self.config):
                yield
        finally:
            _enclosing_calls.reset(outer)
            _enclosing.reset(token)
            with self._run.session.lock:
                self._run.mutations.end(self.key)

    async def enter(self) -> None:
        """Make its key the same for the next owner of the task."""
        await self._run.enter(self._checkpoints)

    def finish(self, result: Any, *, answers: int) -> None:
        """Record the result, for the journal's next step."""
        run = self._run
        with run.session.lock:
            record = Call(
                thread=run.thread.id,
                checkpoint=self._checkpoints[""],
                key=self.key,
                result=run.session.values.add(result, run.serde),
                answers=answers,
                writes=run.session.values.add(tuple(self.writes), run.serde) if self.writes else None,
            )
            run.add(record, until=(self.key,))
            run.mutations.finish(self.key, self._checkpoints.values())
            run.journal.release([self.key])

    def pause(self) -> None:
        """Record that an interrupt ended it. That counts together with the interrupt itself."""
        run = self._run
        root = self._checkpoints[""]
        record = Call(thread=run.thread.id, checkpoint=root, key=self.key, result=None, pauses=self.pauses + 1)
        run.add(record, until=(left(root),))

    @contextmanager
    def keeping_doubt(self) -> Iterator[None]:
        """A later turn that runs the node again is another task, in which the effect would be a new one."""
        run = self._run
        doubt = "" if self._record is None else self._record.doubt
        if doubt and not doubt.startswith(f"{run.context.task}/"):
            raise EffectInDoubt(f"effect {doubt!r} may or may not have happened, and is not repeated", doubt)
        try:
            yield
        except EffectInDoubt as error:
            root = self._checkpoints[""]
            run.add(
                Call(
                    thread=run.thread.id,
                    checkpoint=root,
                    key=self.key,
                    result=None,
                    pauses=self.pauses,
                    doubt=error.key,
                )
            )
            raise

    def _counting(self, config: RunnableConfig) -> RunnableConfig:
        scratchpad = config["configurable"][SCRATCHPAD]
        counters = {name: functools.partial(self._count, name, getattr(scratchpad, name)) for name in _COUNTERS}
        options = {**config["configurable"], SCRATCHPAD: dataclasses.replace(scratchpad, **counters)}
        options[SEND] = _Sender(self.sender.send, (*self.sender.owners, self))
        return {**config, "configurable": options}

    def _count(self, name: str, counter: Callable[[], int]) -> int:
        self._uses[name] += 1
        return counter()


@contextmanager
def _configured(config: RunnableConfig) -> Iterator[None]:
    token = var_child_runnable_config.set(config)
    try:
        yield
    finally:
        var_child_runnable_config.reset(token)


def unstored_graph(run: Run, config: RunnableConfig, *, keeps_old_keys: bool = True) -> str | None:
    """The namespace of the outermost enclosing subgraph without checkpoints. Its tasks get new ids in every run.

    Release 0.2.0 took a `@task` for such a graph. The effects of a superstep that it has begun must keep their keys.
    """
    checkpoints: dict[str, str] = config["configurable"]["checkpoint_map"]
    root = run.thread.checkpoints[""].get(checkpoints[""])
    if keeps_old_keys and root is not None and not root.graph:
        unstored = [namespace for namespace, one in checkpoints.items() if not run.thread.has(namespace, one)]
    else:
        unstored = [namespace for namespace in graphs_in(checkpoints) if namespace not in run.namespaces]
    return min(unstored, key=len, default=None)


def number_call(run: Run, config: RunnableConfig | None, place: str) -> int:
    """Counts the calls at one place from 1: anew in each execution of the node with this config, or else in the run."""
    execution = None
    attempt = 1
    if config is not None:
        execution = config["configurable"][SCRATCHPAD].resume  # the one object that all copies of a scratchpad share
        attempt = getattr(config["configurable"][RUNTIME].execution_info, "node_attempt", 1)
    _, counts = run.call_counts.setdefault((id(execution), attempt), (execution, Counter()))
    counts[place] += 1
    return counts[place]


def is_in(run: Run, config: RunnableConfig) -> bool:
    """Whether this is a node of the run's own thread."""
    options = config.get("configurable", {})
    return SCRATCHPAD in options and str(options.get("thread_id")) == run.thread.id


def current_node() -> tuple[Run, RunnableConfig] | None:
    """The durable run and the config of its node that runs here, if any."""
    run = current_run()
    config = var_child_runnable_config.get()
    return (run, config) if run is not None and config is not None and is_in(run, config) else None


def answer_key(run: Run, config: RunnableConfig, request: bytes) -> str:
    """The key of a model call. A takeover or the answer to an interrupt leads to the same key again.

    An answer may be why its node fails. So a `RetryPolicy`, and a run that continues a failed one, get new keys.
    """
    options = config["configurable"]
    root_task = options["checkpoint_ns"].partition("|")[0].rpartition(":")[2]
    with run.session.lock:
        task = unstored_graph(run, config, keeps_old_keys=False) or options["checkpoint_ns"]
        enclosing_task, enclosing = _enclosing.get()
        failures = run.thread.failures(options["checkpoint_map"][""], root_task)
        place = f"{enclosing if enclosing_task == task else task} {request.hex()} {failures}"
        return digest(f"{place} {number_call(run, None, place)}".encode(errors="replace")).hex()
