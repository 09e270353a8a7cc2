"""What `run_turn` returns for a messenger, and what its model reads of the senders."""

import pytest
from tests.runtime.channels.loop_bot import make_bot

from actonce.channels import Message
from actonce.testing import Harness

pytestmark = pytest.mark.slow

NO_ANSWER = "The model gave no answer. Please try again."
NO_ANSWER_AFTER_TOOLS = "The model gave no answer. A part of what you asked for may have been done."


def say(bot, text, sender="8"):
    bot.submit("telegram", Message(id=text[:20], chat="7", sender=sender, text=text))
    return bot.posts("telegram")[-1]["text"]


@pytest.mark.parametrize(
    ("text", "tool", "expected"),
    [
        ("I will remind you.", "remind", "I will remind you."),
        ("I have booked it.", "missing", NO_ANSWER_AFTER_TOOLS),
        ("", "remind", NO_ANSWER_AFTER_TOOLS),
    ],
)
def test_an_empty_last_message_gives_the_text_before_it_unless_a_call_has_failed(text, tool, expected):
    async def model(ctx, messages):
        if messages[-1]["role"] == "tool":
            return {"content": ""}
        return {"content": text, "tool_calls": [{"id": "1", "function": {"name": tool, "arguments": "{}"}}]}

    with Harness(make_bot(client=model)[0], strict=True) as bot:
        assert say(bot, "Remind me") == expected


async def repeat_the_requests(ctx, messages):
    return {"content": " | ".join(message["content"] for message in messages if message["role"] == "user")}


def test_a_message_that_is_too_long_gets_a_plain_notice_and_is_not_stored():
    with Harness(make_bot(client=repeat_the_requests)[0]) as bot:
        assert say(bot, "a" * 200_001) == "This is too long for the model. Please send a shorter message."
        assert say(bot, "Hello") == "Hello"


def test_the_model_reads_each_sender_once_a_second_person_has_written():
    with Harness(make_bot(client=repeat_the_requests)[0], strict=True) as bot:
        assert [say(bot, "One"), say(bot, "Two")] == ["One", "One | Two"]
        signed = "(From the user 8.)\nOne | (From the user 8.)\nTwo | (From the user 9.)\nThree"
        assert say(bot, "Three", sender="9") == signed
        assert say(bot, "Four") == f"{signed} | (From the user 8.)\nFour"
