"""The parts of a replica that the code on the handler loop may use.

Most of them belong to the engine thread, so that code calls them through the thread bridge, as in
`await services.ask(lambda reply: reply(services.ledger.task(task)))`. `engine/wiring.py` puts them together.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Protocol

from actonce.core.settings import Settings
from actonce.core.thread_bridge import ThreadBridge
from actonce.core.world import nothing
from actonce.features.attributes.service import AttributeLog
from actonce.features.cells.services import CellServices
from actonce.features.conversations.api import MessageServices
from actonce.features.conversations.passing import Passing
from actonce.features.effects.api import EffectServices
from actonce.features.effects.endpoints import EndpointPools
from actonce.features.endings.api import EndingServices
from actonce.features.memory.service import Memory
from actonce.features.quotas.api import QuotaServices
from actonce.features.quotas.service import Quotas
from actonce.features.schedules.api import ScheduleServices
from actonce.features.sources.polls import Polls
from actonce.features.sources.services import SourceServices
from actonce.features.steps.api import StepServices
from actonce.features.steps.service import Steps
from actonce.features.streams.api import StreamWriter
from actonce.features.telemetry.service import Telemetry
from actonce.features.waits.api import WaitServices
from actonce.features.waits.questions import Question
from actonce.features.waits.service import OpenWait
from actonce.model.agent import Agent
from actonce.model.run import Gate, Run
from actonce.storage.ledger import Ledger
from actonce.tasks.children import Children
from actonce.tasks.executor import Executor
from actonce.tasks.readiness import Terms
from actonce.tasks.replication.barrier import ReplicationBarrier
from actonce.tasks.replication.commits import Commits
from actonce.tasks.values import Values


class Submissions(Protocol):
    """What a handler needs of `Inbox`."""

    def check_begun(self, kind: str) -> None: ...

    def add(self, task: str, kind: str, payload: bytes, terms: Terms) -> int: ...


class Turns(Protocol):
    """What a handler needs of `Conversations`."""

    def lacks_terms(self, run: Run) -> bool: ...

    def enqueue(self, run: Run, terms: Terms, reply: Callable[[], None]) -> None: ...

    def when_writable(self, run: Run, reply: Callable[[], None]) -> None: ...

    def check_gather(self, run: Run, tasks: Iterable[str], reply: Callable[[], None]) -> None: ...


class Rates(Protocol):
    """What a handler needs of `RateGate`."""

    def lacks_key(self, run: Run, reply: Callable[[bool], None]) -> None: ...

    def admit(self, run: Run, new_key: str, reply: Callable[[], None]) -> None: ...


class QuestionLog(Protocol):
    """What a handler needs of `Chats`."""

    def record_question(self, run: Run, question: Question, is_announced: bool, wait: OpenWait) -> None: ...

    def record_passage(self, run: Run, number: int, packed: bytes) -> None: ...


class ErasureRequests(Protocol):
    """What a handler needs of `Erasures`."""

    def request(self, run: Run, within: str, reply: Callable[[], None]) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerServices(ThreadBridge):
    """The parts of a replica that a running handler uses.

    Call the parts from `ledger` to `erasures` only through the bridge. Any thread may read `memory` and `ledger.slots`.
    A part whose type is a protocol has a stand-in in `dry_run/services.py`.
    """

    settings: Settings
    agent: Agent
    gate: Gate
    ledger: Ledger
    barrier: ReplicationBarrier
    commits: Commits
    executor: Executor
    steps: Steps
    attributes: AttributeLog
    inbox: Submissions
    children: Children
    conversations: Turns
    rates: Rates
    passing: Passing
    quotas: Quotas
    memory: Memory
    streams: StreamWriter
    chats: QuestionLog
    polls: Polls
    erasures: ErasureRequests
    endpoints: EndpointPools
    """The endpoint pools of the sinks. Used on the handler loop only."""
    values: Values
    telemetry: Telemetry
    for_effects: EffectServices
    for_endings: EndingServices
    for_messages: MessageServices
    for_steps: StepServices
    for_waits: WaitServices
    for_quotas: QuotaServices
    for_schedules: ScheduleServices
    for_cells: CellServices
    for_sources: SourceServices
    """For the task that polls a source."""
    warned_kinds: set[str] = field(default_factory=set)
    """The kinds for which this replica has warned that a scheduled task's result was not sent to its chat."""
    on_error: Callable[[Run, BaseException], None] = nothing
    """Called on the handler loop with whatever a handler raises, its cancellation included."""
    call_in_process: Callable[[Any, bytes], Awaitable[Any]] | None = None
    """Set if this run's handler belongs in a worker process. It takes the run's `Calls` and the packed payload.

    The simulator never sets it, and calls every handler itself.
    """
