"""What the chat agent and the services outside the replicas agree on."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

SERVICES_PORT = "ACTONCE_DEMO_SERVICES_PORT"
"""Variable with the loopback port of the model, the shop and the approval desk."""
HISTORY_TURNS = 10
"""Earlier turns that the model is shown."""
PROMPT_CHARS_MAX = 4_000
"""Of one message, as the model is shown it."""
MODEL_LIMIT_S = 120.0
"""For one answer of the model."""

ChatMessage = dict[str, Any]
"""A message of the OpenAI chat completions API."""


@dataclass(frozen=True, slots=True)
class Caller:
    """Sent with each call to a service, so that repeats can be counted there."""

    turn: str
    """The id of the user's message."""
    step: int
    """How many model and tool calls of the turn came before this one."""
    fence: int
    """Grows with each takeover of the turn."""
