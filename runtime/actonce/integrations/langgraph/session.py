"""The threads that one attempt of a handler has opened."""

from __future__ import annotations

import threading  # noqa: TID251 - LangGraph runs nodes in threads of its own
from collections import Counter, defaultdict
from contextlib import suppress

from actonce import ConfigError, Context, Conversation, NonRetryable, SyncContext, current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.langgraph.journal import Journal
from actonce.integrations.langgraph.owners import Owner
from actonce.integrations.langgraph.records import ThreadRecord
from actonce.integrations.langgraph.thread import THREADS, Thread
from actonce.integrations.langgraph.values import Values, digest

TASK_THREAD = "(this task)"
"""The default thread of a task that belongs to no conversation. It ends with the task."""
_SESSION = "langgraph_session"


def marker_name(thread_id: str) -> str:
    """The name in the agent's memory which says that a thread must not be imported again."""
    return f"langgraph/imported/{digest(thread_id.encode(errors='surrogatepass')).hex()}"


class Session:
    """Hold `lock` to use its threads and values, because a sync graph runs in several OS threads."""

    def __init__(self, conversation: Conversation | None) -> None:
        self.lock = threading.RLock()
        self.values = Values()
        self.journals: dict[str, Journal] = {}
        """Thread id -> the journal of its latest run."""
        self.runs = Counter[str]()
        self.between_runs: dict[str, list[ThreadRecord]] = defaultdict(list)
        """Thread id -> what the handler itself has added since the latest run, as with `update_state`."""
        self.owners: dict[str, Owner] = {}
        """Thread id -> the graph that has run it last."""
        self.is_unlabelled = False
        """This task's records do not name their graphs, which may therefore share a thread."""
        self.imported: set[str] = set()
        """The threads whose import is done, or not due."""
        self.previews: dict[str, bytes] = {}
        """Thread id -> an import that no step holds."""
        self.markers: set[str] = set()
        """The threads for which `save` writes a marker."""
        self.conversation = conversation
        self.threads: dict[str, Thread] = {}

    @property
    def default_thread(self) -> str:
        """The thread of a call that names none."""
        return TASK_THREAD if self.conversation is None else self.conversation.key

    @property
    def marker(self) -> str:
        """The value of a marker: the conversation that has the thread now."""
        assert self.conversation is not None
        return digest(self.conversation.kind.encode(), self.conversation.key.encode()).hex()

    def thread(self, thread_id: object) -> Thread:
        """Open a thread.

        Raises:
            ConfigError: the task belongs to no conversation, so nothing would keep the thread.
        """
        name = str(thread_id)
        if self.conversation is None and not name.startswith(TASK_THREAD) and name not in self.threads:
            raise ConfigError(
                f"the thread {name!r} needs a conversation to live in: declare the task with "
                "@agent.task(KIND, conversation=lambda payload: THREAD_ID)"
            )
        with self.lock:
            if name not in self.threads:
                self.threads[name] = Thread(name, self.values, self.conversation)
            return self.threads[name]

    def all_threads(self) -> list[Thread]:
        """Open every thread of the conversation."""
        with self.lock:
            if self.conversation is not None:
                stored = self.conversation.map(THREADS)
                for name in list(stored):
                    self.thread(stored[name])
            return list(self.threads.values())

    def save(self) -> None:
        """Write the changed threads to memory."""
        with self.lock:
            for thread in self.threads.values():
                thread.save()
            with suppress(NonRetryable):  # a cell has no markers, and refuses every import
                for name in map(marker_name, self.markers):
                    memory = adapter_api.for_history(require_context().memory)
                    if name not in memory:
                        with adapter_api.last_write_wins():
                            memory[name] = self.marker


_sessions_lock = threading.Lock()


def require_context() -> Context | SyncContext:
    """The context of the running handler.

    Raises:
        ConfigError: there is none.
    """
    context = current_context()
    if context is None:
        raise ConfigError(
            "a durable graph, its checkpointer and its store work only inside an Actonce task, whose replica holds "
            "their data: submit a task that calls the graph, or use the graph that you passed to durable()"
        )
    return context


def current_session() -> Session:
    """The session of the running handler. Raises as `require_context` does."""
    context = require_context()
    with _sessions_lock:
        attempt = vars(context.memory)  # the same in its sync and its async context, and collected with them
        if _SESSION not in attempt:
            attempt[_SESSION] = Session(_conversation_of(context))
        session: Session = attempt[_SESSION]
        return session


def _conversation_of(context: Context | SyncContext) -> Conversation | None:
    try:
        return adapter_api.for_history(context.conversation)
    except ConfigError:
        return None
