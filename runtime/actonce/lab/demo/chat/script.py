"""What the users of the chat demo say."""

from __future__ import annotations

import random  # noqa: TID251 - makes the demo's random choices
from collections.abc import Sequence

from actonce.lab.demo.messages import Message

NAMES = ("Ada", "Bo", "Chen", "Dara", "Emil", "Fatou", "Grace", "Hugo", "Ines", "Jun", "Kemal", "Lena")
BURSTS = (
    ("Hello, I am {name}.", "Where is order {first}?"),
    ("Please refund it.", "And what about order {second}?"),
    ("Refund that one too.", "What is my name?"),
    ("What did the last order cost?", "Thanks, that is all."),
)
"""A user sends the messages of a burst together, so the second arrives while the first is being answered."""


def scripted_chats(count: int, seed: int) -> list[Message]:
    """The messages of so many chats, in the order of sending."""
    rng = random.Random(f"chats {seed}")
    orders = [rng.sample(range(1000, 10_000), 2) for _ in range(count)]
    messages = []
    sent = 0
    for burst in BURSTS:
        for number, (first, second) in enumerate(orders):
            laps, place = divmod(number, len(NAMES))
            name = f"{NAMES[place]}{laps or ''}"
            for turn, line in enumerate(burst, sent + 1):
                text = line.format(name=name, first=first, second=second)
                messages.append(_message(f"{name}-{turn}", chat=name, text=text))
        sent += len(burst)
    return messages


def as_chats(messages: Sequence[Message], count: int) -> list[Message]:
    """Put each message of a file into the chat that "chat" or "channel" names, else one of `count` in rotation."""
    made = []
    for number, message in enumerate(messages):
        named = [message.payload.get(field) for field in ("chat", "channel")]
        chat = next((str(name) for name in named if name not in (None, "")), f"user{number % count + 1}")
        made.append(_message(message.id, chat=chat, text=message.payload["text"]))
    return made


def by_chat(messages: Sequence[Message]) -> dict[str, list[Message]]:
    """The turns of each chat, in order."""
    chats: dict[str, list[Message]] = {}
    for message in messages:
        chats.setdefault(message.payload["chat"], []).append(message)
    return chats


def _message(name: str, *, chat: str, text: str) -> Message:
    return Message(name, {"id": name, "chat": chat, "text": text})
