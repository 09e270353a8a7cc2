"""Reads an interrupt as the cards that a person is shown, and gives their answers the form that it expects.

The formats are those of `HumanInTheLoopMiddleware`, in both of its modes, and of Agent Inbox. Any other value is plain.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from langgraph.types import Command, Interrupt

from actonce import ConfigError
from actonce.integrations.langgraph.breakpoints import DENIED
from actonce.integrations.langgraph.interrupts import NEEDS_VALUE

_STOCK_DESCRIPTION = "Tool execution requires approval\n"
"""Begins the middleware's default description, which only repeats the call."""


@dataclass(frozen=True, slots=True)
class Card:
    """One question to a person."""

    tool: str
    arguments: Any
    call_id: str | None = None
    question: str | None = None
    reply: Callable[[str], Any] | None = None
    """Makes the answer from the user's next message, if the card cannot be approved but only answered in words."""


def is_batch(value: Any) -> bool:
    """Whether it comes from `HumanInTheLoopMiddleware`."""
    return isinstance(value, dict) and "action_requests" in value and "review_configs" in value


def is_single(value: Any) -> bool:
    """Whether it comes from that middleware with `interrupt_mode="per_call"`. A tool may ask with the same `type`."""
    return isinstance(value, dict) and value.get("type") == "tool_approval" and {"name", "args"} <= value.keys()


def needs_value(interrupt: Interrupt[Any]) -> bool:
    """Whether the node has asked with a `response_schema` that True and False do not fit."""
    schema = interrupt.response_schema
    is_marked = isinstance(schema, dict) and schema.get("$comment") == NEEDS_VALUE
    return is_marked and not (is_batch(interrupt.value) or is_single(interrupt.value))


def inbox_requests(value: Any) -> list[Any]:
    """The requests of a value in Agent Inbox's format, which is one request or a list. Any other value has none."""
    requests = value if isinstance(value, list | tuple) else [value]
    return list(requests) if all(map(_is_inbox_request, requests)) else []


def _is_inbox_request(value: Any) -> bool:
    match value:
        case {"action_request": {"action": str()}, "config": dict()}:
            return True
    return False


def read(interrupt: Interrupt[Any], asker: Card, *, is_for_user: bool) -> list[Card]:
    """What an interrupt asks.

    Args:
        asker: the tool call or the node that has raised it.
        is_for_user: the call has `approve=True`. A function gets all but the middleware's values as they are.
    """
    value = interrupt.value
    if is_batch(value):
        allowed = {one.get("action_name"): one.get("allowed_decisions", ()) for one in value["review_configs"]}
        return [_action_card(action, allowed.get(action["name"], ())) for action in value["action_requests"]]
    if is_single(value):
        schema = interrupt.response_schema if isinstance(interrupt.response_schema, dict) else {}
        decisions = [one.get("properties", {}).get("type", {}) for one in (schema, *schema.get("$defs", {}).values())]
        return [_action_card(value, [one.get("const") for one in decisions])]
    if not is_for_user:
        return [replace(asker, arguments=value)]
    if requests := inbox_requests(value):
        return [_inbox_card(request, asker) for request in requests]
    return [_plain_card(interrupt, asker)]


def _action_card(action: dict[str, Any], allowed: Any) -> Card:
    description = str(action.get("description") or "")
    question = None if description.startswith(_STOCK_DESCRIPTION) else description
    wants_text = "respond" in allowed and "approve" not in allowed
    reply = (lambda text: Command(resume={"type": "respond", "message": text})) if wants_text else None
    return Card(action["name"], action["args"], action.get("tool_call_id"), question, reply)


def _inbox_card(request: dict[str, Any], asker: Card) -> Card:
    action = request["action_request"]
    config = request["config"]
    call_id = asker.call_id if asker.tool == action["action"] else None
    reply = str if config.get("allow_respond") and not config.get("allow_accept") else None
    return Card(action["action"], action.get("args", {}), call_id, request.get("description"), reply)


def _plain_card(interrupt: Interrupt[Any], asker: Card) -> Card:
    value = interrupt.value
    schema = interrupt.response_schema
    if isinstance(schema, dict) and schema.get("type") == "string" and "enum" not in schema:
        asker = replace(asker, reply=lambda text: Command(resume=text))
    elif needs_value(interrupt):
        raise ConfigError(
            f"approve=True answers with True, False or text, which the response_schema of {asker.tool!r} does not "
            "take: pass approve=FUNCTION, and let it return Command(resume=value)"
        )
    if isinstance(value, str):
        return replace(asker, question=value)
    if isinstance(value, dict) and isinstance(value.get("question"), str):
        rest = {name: one for name, one in value.items() if name != "question"}
        return replace(asker, arguments=rest, question=value["question"])
    return replace(asker, arguments=value)


def inbox_response(request: dict[str, Any], answer: Any) -> dict[str, Any] | None:
    """The response for True, False or text. It is None for a denial that the request does not allow."""
    config = request["config"]
    if answer is True:
        is_edit = config.get("allow_edit") and not config.get("allow_accept")  # one that changes nothing
        return {"type": "edit" if is_edit else "accept", "args": request["action_request"]}
    text = answer if isinstance(answer, str) else ""
    if config.get("allow_respond") and (text or not config.get("allow_ignore")):
        return {"type": "response", "args": text or DENIED}
    return {"type": "ignore", "args": None} if config.get("allow_ignore") else None
