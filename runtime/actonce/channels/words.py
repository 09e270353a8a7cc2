"""What the sender of a message typed to the bot, as stop words, commands and typed answers are matched. Pure."""

from __future__ import annotations

import re
from dataclasses import replace

from actonce.channels.messages import Message

OWN_WORDS = "own_words"
"""In `Message.raw`: the start of the text, without forwarded text and mentions of the bot."""
OWN_WORDS_MAX = 200
ANY_MENTION = re.compile(r"\A(<@[^>]+>|@\S+)[\s,:]*|\A(/\w+)@\w+")
COMMAND = re.compile(r"[/!]\w[\w-]*(@\w+)?(\s|\Z)")


def with_own_words(message: Message, typed: str, *, mention: str) -> Message:
    """For a source, which knows the bot's name.

    Args:
        mention: the pattern of a mention of the bot.
    """
    words = re.sub(mention, "", typed, flags=re.IGNORECASE)
    if words == message.text and "@" not in words:
        return message
    return replace(message, raw=message.raw | {OWN_WORDS: words.strip().strip(",: ")[:OWN_WORDS_MAX]})


def own_words(message: Message) -> str:
    """Where no source has told the bot's mentions from others, as in a test, a leading one is taken for the bot's."""
    words: str = message.raw.get(OWN_WORDS, ANY_MENTION.sub(r"\2", message.text.strip()))
    return words


def is_command(message: Message) -> bool:
    """Such as "/reset" or "!ban eve", but not "/etc/hosts"."""
    return COMMAND.match(own_words(message)) is not None


def normal(text: str) -> str:
    """Without what a phone's keyboard adds."""
    return text.strip().rstrip(".!").rstrip().casefold()
