"""Finds the files in a service's own message object. Pure, so that it also reads messages that are stored already."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypeAlias

Kind: TypeAlias = Literal["image", "voice", "audio", "video", "file"]

UNKNOWN_TYPE = "application/octet-stream"
NAME_BYTES_MAX = 200
KINDS: dict[str, Kind] = {"image": "image", "audio": "audio", "video": "video"}
DISCORD_VOICE_FLAG = 1 << 13
MATRIX_KINDS: dict[str, Kind] = {"m.image": "image", "m.sticker": "image", "m.audio": "audio", "m.video": "video"}
MATRIX_VOICE = "org.matrix.msc3245.voice"
TELEGRAM_MEDIA = {
    "photo": ("photo.jpg", "image/jpeg"),
    "voice": ("voice.ogg", "audio/ogg"),
    "voice_note": ("voice.ogg", "audio/ogg"),
    "audio": ("audio.mp3", "audio/mpeg"),
    "video": ("video.mp4", "video/mp4"),
    "video_note": ("video.mp4", "video/mp4"),
    "live_photo": ("video.mp4", "video/mp4"),
    "animation": ("animation.mp4", "video/mp4"),
    "document": ("document", UNKNOWN_TYPE),
}
"""Each field, with the name and media type of a file that states none."""
FORWARDED_FILES = "forwarded_files"
"""Set by Slack's source. A stored message may lack it, and then its open turn finds no new files."""
TELEGRAM_CONTAINERS = ("rich_message", "blocks", "items", "paid_media")


@dataclass(frozen=True, slots=True, kw_only=True)
class Attachment:
    """A file in a received message. `Channel.download` gets its content."""

    id: str
    kind: Kind
    """One of "image", "voice", "audio", "video" and "file"."""
    name: str
    """As the sender gave it, without folders, leading dots and control characters."""
    media_type: str
    """As the sender gave it, such as "image/jpeg"."""
    size: int | None = None
    """In bytes, if the service says."""
    source: str = field(default="", repr=False)
    """Where the channel finds it, if the id does not say."""


def attachments_in(raw: Mapping[str, Any]) -> list[Attachment]:
    """The files of a message of any of the services, or of all that were merged into it."""
    found: dict[str, Attachment] = {}
    for message in _objects(raw.get("merged")) or [raw]:
        for attachment in _of_any_service(message):
            found.setdefault(attachment.id, attachment)  # Telegram repeats an animation as a document
    return list(found.values())


def make_attachment(
    key: object, *, name: object, media_type: object, size: object, is_voice: bool = False, source: str = ""
) -> Attachment:
    """An attachment from fields that may be missing, or hold anything."""
    known_type = media_type if isinstance(media_type, str) and media_type else UNKNOWN_TYPE
    return Attachment(
        id=str(key),
        kind="voice" if is_voice else KINDS.get(known_type.partition("/")[0], "file"),
        name=safe_name(name if isinstance(name, str) else ""),
        media_type=known_type,
        size=size if isinstance(size, int) else None,
        source=source,
    )


def safe_name(name: str) -> str:
    """A file name that is safe in a path, a header and a terminal. A long one keeps its end, for the extension."""
    printable = "".join(filter(str.isprintable, re.split(r"[/\\]", name)[-1]))
    return printable.encode()[-NAME_BYTES_MAX:].decode(errors="ignore").lstrip(". ") or "file"


def _of_any_service(raw: Mapping[str, Any]) -> Iterator[Attachment]:
    if "origin_server_ts" in raw:
        return _of_matrix(raw)
    if "message_id" in raw:
        return _of_telegram(raw)
    return _of_discord(raw) if "channel_id" in raw else _of_slack(raw)


def _of_telegram(raw: Mapping[str, Any]) -> Iterator[Attachment]:
    for name, (file_name, media_type) in TELEGRAM_MEDIA.items():
        for file in _objects(raw.get(name))[-1:]:  # the sizes of a photo ascend
            yield make_attachment(
                file.get("file_id"),
                name=file.get("file_name", file_name),
                media_type=file.get("mime_type", media_type),
                size=file.get("file_size"),
                is_voice=name.startswith("voice"),
            )
    for name in TELEGRAM_CONTAINERS:
        for inner in _objects(raw.get(name)):
            yield from _of_telegram(inner)


def _of_slack(raw: Mapping[str, Any]) -> Iterator[Attachment]:
    for file in (*_objects(raw.get("files")), *_objects(raw.get(FORWARDED_FILES))):
        yield make_attachment(
            file.get("id"),
            name=file.get("name"),
            media_type=file.get("mimetype"),
            size=file.get("size"),
            is_voice=file.get("subtype") == "slack_audio",
        )


def _of_discord(raw: Mapping[str, Any]) -> Iterator[Attachment]:
    forwarded = [
        one for snapshot in _objects(raw.get("message_snapshots")) for one in _objects(snapshot.get("message"))
    ]
    for message in (raw, *forwarded):
        flags = message.get("flags")
        for file in _objects(message.get("attachments")):
            yield make_attachment(
                file.get("id"),
                name=file.get("filename"),
                media_type=file.get("content_type"),
                size=file.get("size"),
                is_voice=isinstance(flags, int) and bool(flags & DISCORD_VOICE_FLAG),
                source=f"{raw['channel_id']} {raw.get('id')} {file.get('url')}",
            )


def _of_matrix(raw: Mapping[str, Any]) -> Iterator[Attachment]:
    for content in _objects(raw.get("content")):
        if "url" not in content and "file" not in content:  # the latter is an encrypted one
            continue
        info = (_objects(content.get("info")) or [{}])[0]
        attachment = make_attachment(
            raw.get("event_id"),
            name=content.get("filename") or content.get("body"),
            media_type=info.get("mimetype"),
            size=info.get("size"),
            source=str(content.get("url", "")),
        )
        kind = MATRIX_KINDS.get(str(content.get("msgtype", raw.get("type"))), attachment.kind)
        yield replace(attachment, kind="voice" if MATRIX_VOICE in content else kind)


def _objects(value: object) -> list[Mapping[str, Any]]:
    return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]
