"""Completes the options of a submission, its `Terms`, with those that depend on its payload.

A kind can declare four functions of the payload. `conversation=` names the task's conversation, `interrupt=` says
whether it interrupts the running turn, and `concurrency=` and `rate=` name the tasks whose limits it shares. This
module unpacks the payload and calls them, so it runs the user's code.

A *user's chat* is a conversation that belongs to the holder of a user token (`core/user_keys.py`). A key from outside
must not name one, since another end user may have chosen that key.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from actonce.core.errors import PayloadInvalid, storable
from actonce.core.placement import Way
from actonce.core.user_keys import refuse_user_key
from actonce.core.values.refused_payloads import refusal_in
from actonce.core.values.typed import unpack_for_helper
from actonce.model.agent import Agent, TaskSpec
from actonce.model.concurrency import group_of
from actonce.model.conversations import NOT_LOCAL, call_key_function, call_payload_function, conversation_id
from actonce.tasks.readiness import Terms

log = logging.getLogger("actonce.sources")


def with_conversation(
    terms: Terms, agent: Agent, kind: object, packed: bytes, key: object = None, *, opens_users: bool = False
) -> Terms:
    """Return the terms, completed with the conversation and with the results of the kind's functions.

    Args:
        packed: the packed payload.
        key: the key of the conversation, if the submitter names one. The `conversation=` function is then not called.
        opens_users: the conversation may be a user's chat, because that user or a handler submits the task.

    Raises:
        PayloadInvalid: the key is invalid, a function raised, or the kind cannot have conversations.
    """
    spec = agent.tasks.get(kind) if isinstance(kind, str) else None
    if spec is None:
        return terms  # the inbox refuses an unknown kind
    if key is not None:
        terms = _with_key(terms, spec, key)
    if not opens_users:
        refuse_user_key(terms.conversation)
    return with_functions(terms, spec, packed, opens_users=opens_users)


def _with_key(terms: Terms, spec: TaskSpec, key: object) -> Terms:
    if spec.placement.way is Way.LOCAL:
        raise PayloadInvalid(f"{spec.kind!r} has placement='local', and {NOT_LOCAL}")
    return replace(terms, conversation=conversation_id(spec.kind, key))


def with_source_conversation(terms: Terms, agent: Agent, kind: object, packed: bytes, key: object = None) -> Terms:
    """Like `with_conversation`, for a task from a source. A source must go on even if one of the functions fails.

    The task is then stored without their results. Unless `key` names its conversation, its first attempt calls them
    again, and so leaves the error in a dead letter.
    """
    spec = agent.tasks.get(kind) if isinstance(kind, str) else None
    if spec is None:
        return terms
    if key is not None:
        terms = _with_key(terms, spec, key)
        refuse_user_key(terms.conversation)
    try:
        return with_functions(terms, spec, packed)
    except PayloadInvalid as error:
        if key is not None:
            log.warning("a turn of %r is queued as an ordinary one: %s", terms.conversation, storable(str(error)))
        return terms


def with_functions(terms: Terms, spec: TaskSpec, packed: bytes, *, opens_users: bool = False) -> Terms:
    """Return the terms, completed with the results of the kind's functions. They get the payload as the handler will.

    Raises:
        PayloadInvalid: the payload does not fit its type, or a function failed.
    """
    name_conversation = None if terms.conversation else spec.conversation
    if name_conversation is None and spec.interrupt is None and spec.concurrency is None and spec.rate is None:
        return terms
    if (refusal := refusal_in(packed)) is not None:  # a placeholder for an item that could not be stored
        raise PayloadInvalid(refusal)
    payload = unpack_for_helper(packed, spec.payload_type, what="the payload")
    if name_conversation is not None:
        terms = replace(terms, conversation=call_key_function(spec.kind, name_conversation, payload))
        if not opens_users:
            refuse_user_key(terms.conversation)
    if spec.interrupt is not None and terms.conversation:
        interrupts = call_payload_function("interrupt", spec.kind, spec.interrupt, payload)
        terms = replace(terms, interrupts=bool(interrupts))
    if spec.concurrency is not None:
        terms = replace(terms, group=group_of(spec.kind, spec.concurrency, payload))
    if spec.rate is not None:
        terms = replace(terms, rate_key=group_of(spec.kind, spec.rate, payload))
    return terms


def rate_key_of(spec: TaskSpec, packed: bytes) -> str:
    """Return the rate key alone, for a task that was stored without it. Raises as `with_functions` does."""
    assert spec.rate is not None
    return group_of(spec.kind, spec.rate, unpack_for_helper(packed, spec.payload_type, what="the payload"))
