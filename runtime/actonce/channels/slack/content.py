"""Reads Slack's message objects. Pure."""

from __future__ import annotations

from typing import Any

from actonce.channels.attachments import FORWARDED_FILES
from actonce.channels.messages import Message


def read_message(raw: dict[str, Any], chat: str) -> Message:
    thread = raw.get("thread_ts")
    files = [file for one in _forwarded(raw) for file in one.get("files") or ()]
    return Message(
        id=raw["ts"],
        chat=chat,
        thread=None if thread == raw["ts"] else thread,
        sender=raw.get("user", ""),
        text=_whole_text(raw),
        sent_s=float(raw["ts"]),
        raw=raw | {FORWARDED_FILES: files} if files else raw,
    )


def typed_text(raw: dict[str, Any]) -> str:
    """What the sender wrote. A labelled link stays `<URL|label>`."""
    text: str = raw.get("text", "")
    return text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")


def _forwarded(raw: dict[str, Any]) -> list[Any]:
    """A person's other "attachments" are previews of web pages."""
    return [one for one in raw.get("attachments") or () if one.get("is_share") or one.get("is_msg_unfurl")]


def _whole_text(raw: dict[str, Any]) -> str:
    """With the messages that it forwards. An app's text may only summarise its blocks and attachments."""
    parts = [raw.get("blocks"), raw.get("attachments")] if raw.get("bot_id") else _forwarded(raw)
    texts = [typed_text(raw), *(typed_text({"text": _words(part)}) for part in parts)]
    return "\n".join(dict.fromkeys(filter(None, texts)))


def _words(part: object) -> str:
    """Of an attachment or a block, and of all that it contains."""
    match part:
        case str():
            return part
        case list():
            return "\n".join(filter(None, map(_words, part)))
        case {"type": "rich_text_section", "elements": list(elements)}:
            return "".join(map(_words, elements))
        case {"type": "link", "url": url, "text": label}:
            return f"<{url}|{label}>"
        case {"type": "link", "url": url}:
            return f"<{url}>"
        case {"type": "actions"}:
            return ""
        case dict():
            body = [part.get(name) for name in ("text", "value", "blocks", "message_blocks", "message", "elements")]
            first = next(filter(None, map(_words, body)), "")  # the others repeat it
            whole = _words([part.get("pretext"), part.get("title"), first, part.get("fields")])
            return whole or _words(part.get("fallback"))
    return ""
