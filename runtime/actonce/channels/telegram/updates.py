"""Reads Telegram's message objects. Pure."""

from __future__ import annotations

import re
from typing import Any

from actonce.channels.messages import FORMER_CHAT, Message
from actonce.channels.reception import Ignored
from actonce.channels.words import with_own_words

DIRECT = "direct:"
"""Begins the thread of a person who writes to a channel."""
PRIVATE = "private:"
"""Begins the thread of a person's ephemeral messages in a group: `private:USER`, or `private:USER:TOPIC`."""
EPHEMERAL_ID = re.compile(r"ephemeral:(?P<id>-?\d+):(?P<user>\d+):\d+")
NOTICE = re.compile(
    r"""
    (new|left|delete)_chat_\w+ | \w+_chat_created | migrate_(to|from)_chat_id | chat_owner_\w+ | community_chat_\w+
    | (general_)?forum_topic_\w+ | (video|voice)_chat_\w+ | giveaway_(created|completed) | \w+_price_changed
    | checklist_tasks_\w+ | poll_option_(added|deleted) | suggested_post_(approv\w+|declined|paid|refunded)
    | pinned_message | message_auto_delete_timer_changed | chat_background_set | proximity_alert_triggered
    | connected_website | write_access_allowed | boost_added | managed_bot_created | refunded_payment
    | gift | unique_gift | gift_upgrade_sent
    """,
    re.VERBOSE,
)
"""The fields of service messages. Any other message goes to the handler, so that a new type of content is not lost."""
WORDS = ("text", "title", "summary", "expression", "alternative_text", "caption", "credit", "question")
"""The fields of rich messages, checklists and polls that hold words. Any other string is a type, an id or a style."""


def read_message(raw: dict[str, Any], *, former_chat: str | None, username: str | None = None) -> Message:
    """
    Args:
        username: the bot's, if it is known.

    Raises:
        Ignored: it is a notice, or from a bot.
    """
    structured = [raw.get(name) for name in ("rich_message", "checklist", "poll", "game")]
    text = _linked(raw.get("text") or raw.get("caption") or "", raw.get("entities") or raw.get("caption_entities"))
    text = text or _lines(structured) or raw.get("web_app_data", {}).get("data", "")
    if not text and (notices := sorted(filter(NOTICE.fullmatch, raw))):
        raise Ignored(f"notice {notices[0]}")
    sender = raw.get("sender_chat") or raw.get("from", {})  # an anonymous admin has a stand-in bot in "from"
    if sender.get("is_bot"):
        raise Ignored("from a bot")
    message = Message(
        id=message_id(raw),
        chat=str(raw["chat"]["id"]),
        thread=_thread(raw),
        sender=str(sender.get("id", "")),
        text=text,
        sent_s=float(raw["date"]),
        raw=raw if former_chat is None else raw | {FORMER_CHAT: former_chat},
    )
    if "forward_origin" in raw:
        return with_own_words(message, "", mention="")
    return message if username is None else with_own_words(message, text, mention=rf"@{re.escape(username)}\b")


def message_id(raw: dict[str, Any]) -> str:
    """Ephemeral messages all have the `message_id` 0, and their own ids are used again."""
    if "ephemeral_message_id" in raw:
        return f"ephemeral:{int(raw['ephemeral_message_id'])}:{int(raw['from']['id'])}:{int(raw['date'])}"
    return str(int(raw["message_id"]))


def _thread(raw: dict[str, Any]) -> str | None:
    if "direct_messages_topic" in raw:
        return f"{DIRECT}{raw['direct_messages_topic']['topic_id']}"
    topic = str(raw["message_thread_id"]) if raw.get("is_topic_message") else None
    if "ephemeral_message_id" in raw:
        return f"{PRIVATE}{raw['from']['id']}" + (f":{topic}" if topic else "")
    return topic


def _linked(text: str, entities: list[dict[str, Any]] | None) -> str:
    """The text with the URL of each link after its label. Offsets count UTF-16 units."""
    links = [one for one in entities or () if one.get("type") == "text_link"]
    units = text.encode("utf-16-le", "surrogatepass")
    for link in sorted(links, key=lambda one: -one["offset"]):
        end = 2 * (link["offset"] + link["length"])
        if not units[:end].endswith(link["url"].encode("utf-16-le")):
            units = units[:end] + f" ({link['url']})".encode("utf-16-le") + units[end:]
    return units.decode("utf-16-le", "surrogatepass")


def _lines(block: object) -> str:
    """The words of a block and of all that it contains, whatever its type."""
    match block:
        case {"label": str(label), "blocks": blocks}:
            return f"{label} {_lines(blocks)}"
        case {"cells": list(rows), **rest}:
            lines = [_lines(rest), *(" | ".join(map(_lines, row)) for row in rows)]
        case dict():
            lines = [_inline(value) if name in WORDS else _lines(value) for name, value in block.items()]
        case list():
            lines = [_lines(one) for one in block]
        case _:
            lines = []
    return "\n".join(filter(None, lines))


def _inline(text: object) -> str:
    """Rich text is a string, a list of rich texts, or an object that styles one."""
    match text:
        case str():
            return text
        case list():
            return "".join(map(_inline, text))
        case {"url": str(url), "text": label} if label != url:
            return f"{_inline(label)} ({url})"
    return _lines(text)
