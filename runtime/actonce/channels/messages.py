"""What the chat services have in common: a received message, and the body of a post."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from actonce.channels.attachments import Attachment, attachments_in
from actonce.channels.files import File
from actonce.core.errors import PayloadInvalid, SinkRefused
from actonce.core.times import LATEST_S

FORMER_CHAT = "former_chat"
"""In `Message.raw`: the id that a Telegram supergroup had as a group, or an upgraded Matrix room had at first."""
PARENT_CHATS = "parent_chats"
"""In `Message.raw`: the channel of a Discord thread, or all earlier ids of a Matrix room. They count in `allow=`."""
THREAD_START = "thread_start"


class Place(NamedTuple):
    """A chat, or a thread in it. Messages are ordered within one."""

    chat: str
    thread: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """A message that a person sent on a chat service: the payload of a channel's handler."""

    id: str
    """Unique within its chat."""
    chat: str
    thread: str | None = None
    """The Slack or Matrix thread, the Telegram topic, or `direct:USER` in a Telegram channel's direct messages. It
    begins with `private:USER` for an ephemeral Telegram message. A Discord thread is a chat of its own."""
    sender: str = ""
    """The sender's user id."""
    text: str = ""
    """The text or caption. It is empty for a file without one."""
    sent_s: float = 0.0
    """Unix time, by the service's clock."""
    raw: dict[str, Any] = field(default_factory=dict, repr=False)
    """The service's own message object, with names and attachments."""

    @property
    def conversation(self) -> str:
        """The key of its conversation: `CHAT`, or `CHAT:THREAD`. An upgraded chat keeps its first id here."""
        chat: str = self.raw.get(FORMER_CHAT, self.chat)
        return chat if self.thread is None else f"{chat}:{self.thread}"

    @property
    def attachments(self) -> list[Attachment]:
        """Its images, voice messages and other files, including those of merged messages."""
        return attachments_in(self.raw)

    @property
    def thread_start(self) -> Message | None:
        """The message that began its Slack thread, if the bot may read the history. Anyone may have written it."""
        start = self.raw.get(THREAD_START)
        return None if start is None else Message(**start)


def checked_message(message: Message) -> Message:
    """
    Raises:
        ValueError: the service sent a field of another type, or an impossible time.
    """
    texts = (message.id, message.chat, message.sender, message.text, "" if message.thread is None else message.thread)
    if not all(isinstance(text, str) for text in texts) or not 0 <= message.sent_s <= LATEST_S:
        raise ValueError("a field has an unexpected value")
    return message


def as_message(payload: Message | Mapping[str, Any]) -> Message:
    """A handler without a type annotation gets its message as a dict."""
    return payload if isinstance(payload, Message) else Message(**payload)


class Post(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The body of one effect, which is one message."""

    chat: str | int
    text: str = ""
    file: File | None = None
    """In place of a text."""
    thread: str | int | None = None
    reply_to: str | int | None = None
    """The id of the message that it answers."""
    markup: bool = False
    from_markdown: bool = False
    """The markup is a model's, so it gets no link previews and notifies nobody."""
    buttons: list[tuple[str, str]] = []
    """The label and data of each."""
    signal: str = ""
    """The one that answers the buttons, for whoever reads the post."""
    posted_s: float = 0.0
    """When it was first posted, if its sink needs that for a lookup."""

    @property
    def is_trusted(self) -> bool:
        """Whether the program wrote its markup."""
        return self.markup and not self.from_markdown


def read_post(body: object) -> Post:
    """
    Raises:
        SinkRefused: permanent; the body is malformed.
    """
    try:
        post = msgspec.convert(body, Post)
    except (msgspec.ValidationError, UnicodeError, PayloadInvalid) as error:
        raise SinkRefused(f'a post is {{"chat": ..., "text": ...}}: {error}', permanent=True) from None
    if post.file is not None and (post.text or post.buttons):
        raise SinkRefused("a post has a file or a text, not both", permanent=True)
    if post.file is None and not post.text.strip():
        raise SinkRefused("the text is empty", permanent=True)
    return msgspec.structs.replace(post, text=well_formed(post.text))


def well_formed(text: str) -> str:
    """Replace half an emoji, which services refuse, by U+FFFD."""
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
