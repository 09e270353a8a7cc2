"""Run your agent many times; it acts once.

    from actonce import Agent, Context, HttpSink

    agent = Agent("kevin")
    agent.sink("room", HttpSink("http://127.0.0.1:8000/posts"))

    @agent.task("reply", retries=3, timeout="2m")
    async def reply(ctx: Context, message: dict) -> None:
        await ctx.post("room", {"text": f"You said: {message['text']}"})

Then `actonce run module:agent`, or `async with Replica(agent, ...)` in a program of your own.
"""

from actonce.core.errors import (
    ActonceError,
    ArchiveDamaged,
    ConfigError,
    Draining,
    EffectFailed,
    GateClosed,
    JournalError,
    KeyReused,
    MemoryFull,
    MemoryInvalid,
    NameTaken,
    NeedsUpgrade,
    NoSuchTarget,
    NoSuchTask,
    NotAMember,
    NotConfirmed,
    NotSettled,
    Overloaded,
    PayloadInvalid,
    PayloadTooLarge,
    QuotaBusy,
    QuotaError,
    QuotaTimeout,
    ReplicaFailed,
    SinkRefused,
    SinkUnknown,
    StepsChanged,
    TaskFailed,
    UnknownKind,
    ValueUnavailable,
    WrongState,
)
from actonce.core.placement import Traits
from actonce.core.settings import LAN, LAPTOP, WAN, Settings
from actonce.core.sink import Sink
from actonce.engine.context import Child, Context, SyncContext
from actonce.features.effects.endpoints import Failover
from actonce.features.memory.merge_runner import Conflict
from actonce.features.memory.service import Value
from actonce.features.quotas.api import Spend
from actonce.features.sources.jsonl import follow_jsonl
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent
from actonce.model.sources import Item, Polled
from actonce.server.handle import Handle
from actonce.server.replica import Replica
from actonce.sinks.http import HttpSink
from actonce.sinks.sink import CallableSink, FileSink
from actonce_crdt import Json

__version__ = "0.1.0"

__all__ = [
    "LAN",
    "LAPTOP",
    "WAN",
    "ActonceError",
    "Agent",
    "ArchiveDamaged",
    "CallableSink",
    "Child",
    "ConfigError",
    "Conflict",
    "Context",
    "Draining",
    "EffectFailed",
    "Failover",
    "FileSink",
    "GateClosed",
    "Handle",
    "HttpSink",
    "Item",
    "JournalError",
    "Json",
    "KeyReused",
    "MemoryFull",
    "MemoryInvalid",
    "NameTaken",
    "NeedsUpgrade",
    "NoSuchTarget",
    "NoSuchTask",
    "NotAMember",
    "NotConfirmed",
    "NotSettled",
    "Overloaded",
    "PayloadInvalid",
    "PayloadTooLarge",
    "Polled",
    "QuotaBusy",
    "QuotaError",
    "QuotaTimeout",
    "Replica",
    "ReplicaFailed",
    "Settings",
    "Sink",
    "SinkRefused",
    "SinkUnknown",
    "SourceContext",
    "Spend",
    "StepsChanged",
    "SyncContext",
    "TaskFailed",
    "Traits",
    "UnknownKind",
    "Value",
    "ValueUnavailable",
    "WrongState",
    "__version__",
    "follow_jsonl",
]
