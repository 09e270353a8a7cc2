"""The sizes and counts in `reference/limits.md` are those of the source."""

import pkgutil

import pytest
from tests.docs.pages import page

from actonce import LAN, Agent

TEXT = " ".join(page("reference/limits").read_text(encoding="utf-8").split())
UNITS = {"GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10, "days": 86_400, "minutes": 60, "%": 0.01}

STATEMENTS = {
    "`status` warns above {}.": "actonce.facade.status.followers:MESH_MAX",
    "| Voters, or tasks in `after=` | {} |": "actonce_crdt.fields:VOTERS_MAX",
    "in `after=` | {} |": "actonce_crdt.fields:AFTER_MAX",
    "(open and recent work) | {} MiB": "actonce_crdt.updates:DEFAULT_LIMITS.update_bytes_max",
    "{} MiB as msgpack": "actonce.core.settings:PAYLOAD_BYTES_MAX",
    "memory value | {} MiB": "actonce.features.memory.service:VALUE_BYTES_MAX",
    "nested {} deep": "actonce_crdt.values:VALUE_DEPTH_MAX",
    "task or conversation | {} bytes": "actonce.core.settings:KEY_BYTES_MAX",
    "schedules and polls | {} KiB": "actonce_transports.limits:ABOUT_BYTES_MAX",
    "HTTP request body | {} MiB": "actonce.core.settings:REQUEST_BYTES_MAX",
    "{} GiB with a chat's files": "actonce.server.http.uploads:CHAT_REQUEST_BYTES_MAX",
    "and otherwise {} MiB": "actonce_transports.limits:HTTP_BODY_BYTES_MAX",
    "{} MiB beside its payload": "actonce:LAN.chat_files_bytes_max",
    "a mesh's life | {}.": "actonce_crdt.updates:DEFAULT_LIMITS.known_clients_max",
    "which is {} days by default": "actonce:LAN.retention_s",
    "about {} days later": "actonce:LAN.forget_after_s",
    "more than {} unfinished turns": "actonce.tasks.claiming.dormancy:TURNS_MAX",
    "Once {} tasks on disk": "actonce.storage.dormant:KEPT_MAX",
    "Attributes of a task | {},": "actonce.core.attributes:ATTRIBUTES_MAX",
    "and {} names": "actonce.features.attributes.settings:NAMES_MAX",
    "| {} ASCII letters": "actonce.core.attributes:NAME_CHARS_MAX",
    "Text of {} bytes": "actonce.core.attributes:TEXT_BYTES_MAX",
    "calls of a task | {} together": "actonce.features.waits.capacity:UNREAD_MAX",
    "in a task's life | {},": "actonce.features.waits.capacity:RECEIVED_MAX",
    "| {} MiB, once there are": "actonce.features.waits.capacity:VALUE_BYTES_MAX",
    "signal or call | {} bytes": "actonce.features.waits.signals:NAME_BYTES_MAX",
    "one `ctx.first` | {},": "actonce.features.waits.first:PARTS_MAX",
    "Name in memory | {} bytes": "actonce.features.memory.service:NAME_BYTES_MAX",
    "member of a set | {} bytes": "actonce.features.memory.service:MEMBER_BYTES_MAX",
    "Writes of one task | {} |": "actonce.features.memory.service:WRITES_MAX",
    "One text | {} KiB": "actonce.features.memory.service:TEXT_BYTES_MAX",
    "All texts together | {} MiB": "actonce.features.memory.service:TEXTS_BYTES_MAX",
    "| {} fragments": "actonce_crdt.texts:PARTS_MAX",
    "from {} process starts": "actonce_crdt.text_updates:CLIENTS_MAX",
    "An event has at most {} KiB": "actonce.core.streams:EVENT_BYTES_MAX",
    "the newest {} MiB of a stream": "actonce.features.streams.buffer:STREAM_BYTES_MAX",
    "until {} minutes after": "actonce.features.streams.service:KEEP_S",
    "a value above {} KiB as a *blob*": "actonce:LAN.inline_bytes_max",
    "at most {} MiB from a file": "actonce_transports.limits:FILE_BYTES_MAX",
    "{} MiB for a payload on standard input": "actonce.core.settings:INPUT_BYTES_MAX",
    "share {} MiB": "actonce:LAN.request_memory_bytes_max",
    "warns from {}% of a limit": "actonce.tasks.intake.admission:WARN",
    "is back at {}%": "actonce.tasks.intake.admission:RESUME",
    "Less free space than {} MiB": "actonce:LAN.disk_reserve_bytes",
    "`document` | {} MiB": "actonce:LAN.document_bytes_max",
    "`open_tasks` | {} ": "actonce:LAN.open_tasks_max",
    "`waiting` | {} MiB": "actonce:LAN.waiting_bytes_max",
    "`pending_submissions` | {} ": "actonce:LAN.pending_submissions_max",
    "`queued_turns` | {} ": "actonce:LAN.queued_turns_max",
    "`token_messages` | {} ": "actonce:LAN.token_messages_per_minute",
    "`token_streams` | {} ": "actonce:LAN.token_streams_max",
    "`token_bytes` | {} MiB": "actonce:LAN.token_bytes_per_day",
    "A request above {} MiB": "actonce:LAN.token_text_bytes_max",
    "at most {} active": "actonce.features.tokens.service:ACTIVE_MAX",
    "up to {} scopes": "actonce.features.tokens.service:SCOPES_MAX",
    "a name of {} characters": "actonce.features.tokens.service:NAME_CHARS_MAX",
    "it holds {} tokens": "actonce.features.tokens.service:KEPT_MAX",
}
"""Words of the page -> the constant in their gap, which is in the unit that follows the gap."""


def test_each_figure_is_the_constant_of_the_source():
    def filled(words, constant):
        unit = next((size for name, size in UNITS.items() if words.partition("{}")[2].lstrip().startswith(name)), 1)
        return words.format(f"{pkgutil.resolve_name(constant) / unit:,g}")

    statements = [filled(words, constant) for words, constant in STATEMENTS.items()]
    assert [statement for statement in statements if statement not in TEXT] == []


@pytest.mark.slow
def test_a_key_lives_for_its_retention_and_about_two_days_more(run_agent):
    agent = Agent("shop")
    runs = []

    @agent.task("ship")
    async def ship(ctx, payload):
        runs.append(payload)

    bot = run_agent(agent, timeout=None)
    bot.submit("ship", key=7)
    bot.skip(LAN.retention_s + LAN.forget_after_s * 0.75)
    bot.submit("ship", key=7)
    assert len(runs) == 1
    bot.skip(LAN.forget_after_s * 0.5)
    bot.submit("ship", key=7)
    assert len(runs) == 2
