"""A CloudEvent, and the header of its structured mode."""

from typing import Any

STRUCTURED = {"content-type": "application/cloudevents+json; charset=UTF-8"}
EVENT: dict[str, Any] = {"specversion": "1.0", "id": "A-1", "source": "/shop", "type": "order.placed", "data": {"n": 1}}
