"""Stands in for the services that the app calls. Each call is a line of outside.jsonl; none is deduplicated."""

import json
import uuid


def call(action: str, ref: str, **details: object) -> str:
    with open("outside.jsonl", "a", encoding="utf-8") as log:
        log.write(json.dumps({"action": action, "ref": ref, **details}, default=str) + "\n")
    return uuid.uuid4().hex


def publish(body: dict, key: str) -> str:
    details = dict(body)
    return call(details.pop("template"), details.pop("ref"), **details)
