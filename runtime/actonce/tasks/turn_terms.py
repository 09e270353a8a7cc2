"""Adds its conversation to the terms of a submission. This calls the user's key function, and unpacks the payload."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from actonce.core.errors import PayloadInvalid
from actonce.core.placement import Way
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.values.typed import unpack_typed
from actonce.model.agent import Agent, TaskSpec
from actonce.model.conversations import NOT_LOCAL, call_key_function, conversation_id
from actonce.tasks.readiness import Terms


def with_conversation(terms: Terms, agent: Agent, kind: object, packed: bytes, key: object = None) -> Terms:
    """These terms, with the conversation named by `key` or else by the kind's key function, if there is one.

    Raises:
        PayloadInvalid: the key is invalid, the function raised, or the kind cannot have conversations.
    """
    spec = agent.tasks.get(kind) if isinstance(kind, str) else None
    if spec is None or (key is None and spec.conversation is None):
        return terms  # the inbox refuses an unknown kind
    if spec.placement.way is Way.LOCAL:
        raise PayloadInvalid(f"{spec.kind!r} has placement='local', and {NOT_LOCAL}")
    return replace(
        terms, conversation=conversation_of(spec, packed) if key is None else conversation_id(spec.kind, key)
    )


def with_source_conversation(terms: Terms, agent: Agent, kind: object, packed: bytes, key: object = None) -> Terms:
    """The same for a source, which must go on if the key function fails.

    The task is then stored without a conversation. Its first attempt calls the function again, and so leaves the error
    in a dead letter.
    """
    if key is not None:
        return with_conversation(terms, agent, kind, packed, key)
    with suppress(PayloadInvalid):
        return with_conversation(terms, agent, kind, packed)
    return terms


def conversation_of(spec: TaskSpec, packed: bytes) -> str:
    """The conversation that a kind's key function names. It gets the payload as the handler will.

    Raises:
        PayloadInvalid: the payload does not fit its type, or the function failed.
    """
    assert spec.conversation is not None
    if (refusal := refusal_in(packed)) is not None:
        raise PayloadInvalid(refusal)
    payload = unpack_typed(packed, spec.payload_type, what="the payload")
    return call_key_function(spec.kind, spec.conversation, payload)
