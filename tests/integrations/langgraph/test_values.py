"""A checkpoint serializes only the messages that are new or have changed."""

import pytest

pytest.importorskip("langgraph")

from langchain_core.messages import AIMessage
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer

from actonce.integrations.langgraph.values import Values

pytestmark = pytest.mark.slow


class Counting(JsonPlusSerializer):
    calls = 0

    def dumps_typed(self, value):
        self.calls += 1
        return super().dumps_typed(value)


def message(number):
    return AIMessage(f"thought {number}", tool_calls=[{"name": "pay", "args": {"euros": 4}, "id": str(number)}])


def test_a_growing_history_is_serialized_once():
    values, serde, messages = Values(), Counting(), []
    for number in range(300):
        messages = [*messages, message(number)]
        ref = values.add(messages, serde)
    assert serde.calls < 350
    assert values.load(ref, serde) == messages
    assert ref == Values().add(messages, serde)


CHANGES = {
    "text": lambda messages: setattr(messages[3], "content", "redacted"),
    "argument": lambda messages: messages[3].tool_calls[0]["args"].update(euros=40),
    "metadata": lambda messages: messages[3].response_metadata.update(seen=True),
    "extra field": lambda messages: setattr(messages[3], "rating", 5),
    "removed": lambda messages: messages.pop(3),
    "window": lambda messages: messages.pop(0),
    "shorter": lambda messages: messages.pop(),
    "order": lambda messages: messages.insert(1, messages.pop()),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("is_loaded", [False, True])
def test_a_change_of_an_old_message_is_stored(change, is_loaded):
    values, serde = Values(), Counting()
    messages = list(map(message, range(20)))
    before = values.add(messages, serde)
    if is_loaded:
        messages = values.load(before, serde)
    CHANGES[change](messages)
    serde.calls = 0
    after = values.add(messages, serde)
    assert serde.calls <= 1
    assert before != after == Values().add(messages, serde)
    assert values.load(after, serde) == messages


def test_a_serializer_that_begins_to_encrypt_stores_every_message_anew():
    class Encrypting(Counting):
        def dumps_typed(self, value):
            return "reversed", super().dumps_typed(value)[1][::-1]

    values, serde = Values(), Encrypting()
    messages = values.load(values.add(list(map(message, range(20))), Counting()), serde)
    assert {values.nodes[ref].format for ref in values.nodes[values.add(messages, serde)].items} == {"reversed"}
