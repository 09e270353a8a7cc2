"""The events of a streamed model call as they are recorded, and as a replay gets them back."""

from __future__ import annotations

from typing import Any, get_args

from agents import Model
from openai import BaseModel
from openai.types.responses import Response, ResponseCompletedEvent, ResponseStreamEvent, ResponseTextDeltaEvent

from actonce.integrations.openai_agents.values import dump_model

TEXT_DELTA = "response.output_text.delta"

_CLASSES = {
    name: cls
    for cls in get_args(get_args(ResponseStreamEvent)[0])
    for name in get_args(cls.model_fields["type"].annotation)
}


class EventLog:
    """Collects the events before the last one. A delta in the same place as the one before is stored as its text."""

    def __init__(self) -> None:
        self.entries: list[str | dict[str, Any]] = []
        self._place: dict[str, Any] = {}

    def add(self, event: Any) -> None:
        """Leaves out padding, and the request that the provider echoes."""
        fields = dump_model(event) | {"type": event.type}
        fields.pop("sequence_number", None)
        fields.pop("obfuscation", None)
        if "response" in fields:
            fields["response"] |= {"instructions": None, "tools": []}
        place = fields | {"delta": None}
        is_continued = place == self._place and isinstance(fields.get("delta"), str)
        self.entries.append(fields["delta"] if is_continued else fields)
        self._place = place


def load_events(record: dict[str, Any]) -> list[Any]:
    """All events of a call if they were recorded, and otherwise its text deltas; then the last event."""
    response = Response.construct(**record["response"])
    events = _logged(record["events"]) if "events" in record else _deltas(response, record)
    last = ResponseCompletedEvent.construct(type="response.completed", sequence_number=len(events))
    last.response = response
    if "decision" in record:
        last = Model.with_turn_decision(last, **record["decision"])
    return [*events, last]


def _logged(entries: list[str | dict[str, Any]]) -> list[Any]:
    events = []
    fields: dict[str, Any] = {}
    for number, entry in enumerate(entries):
        fields = fields | {"delta": entry} if isinstance(entry, str) else entry
        events.append(_CLASSES.get(fields["type"], BaseModel).construct(**fields, sequence_number=number))
    return events


def _deltas(response: Any, record: dict[str, Any]) -> list[Any]:
    """A call that was recorded without a stream, as before a deploy, has its whole text as one."""
    deltas = record["deltas"] if "deltas" in record else filter(None, [response.output_text])
    messages = ((index, item.id) for index, item in enumerate(response.output) if item.type == "message")
    index, item_id = next(messages, (0, ""))
    place = {"item_id": item_id, "output_index": index, "content_index": 0}
    return [
        ResponseTextDeltaEvent(type=TEXT_DELTA, delta=delta, logprobs=[], sequence_number=number, **place)
        for number, delta in enumerate(deltas)
    ]
