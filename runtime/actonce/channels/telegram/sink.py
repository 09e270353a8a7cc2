"""Sends texts and files to Telegram."""

from __future__ import annotations

from typing import Any

import msgspec

from actonce.channels.api import Rejected
from actonce.channels.markdown import TELEGRAM
from actonce.channels.messages import Message, Post
from actonce.channels.sink import ChatSink
from actonce.channels.telegram.client import BotApi
from actonce.channels.telegram.updates import DIRECT, EPHEMERAL_ID, PRIVATE
from actonce.core.errors import SinkRefused
from actonce.core.extras import needs_extra
from actonce.core.sink import Gate
from actonce_crdt import Json

with needs_extra("telegram"):
    from telegram import InputFile

PHOTO_BYTES_MAX = 10_000_000
SHOWN_AS = {
    "image/jpeg": "photo",
    "image/png": "photo",
    "image/webp": "photo",
    "audio/ogg": "voice",
    "audio/mpeg": "audio",
    "video/mp4": "video",
}
ROW_CHARS_MAX = 24
"""Longer labels get a row each, because a phone cuts them off."""
ROW_BUTTONS_MAX = 8


class TelegramSink(ChatSink):
    """Calls `sendMessage`, or the method for a file."""

    size_max = 4096
    dialect = TELEGRAM
    shares_ids = True

    def __init__(self, bot: BotApi) -> None:
        super().__init__(bot.api)
        self._bot = bot

    def render(self, text: str, *, markup: bool) -> str:
        """Without a parse mode, Telegram shows text as it is."""
        return text

    def size(self, text: str, *, markup: bool) -> int:
        """Tags do not count."""
        return TELEGRAM.size(text) if markup else super().size(text, markup=markup)

    async def edit(self, message: str, post: Post) -> None:
        """As `ChatSink.edit`."""
        arguments = {"chat_id": post.chat, **_content(post)}
        if found := EPHEMERAL_ID.fullmatch(message):
            target = {"receiver_user_id": int(found["user"]), "ephemeral_message_id": int(found["id"])}
            await self._bot.call("editEphemeralMessageText", arguments | target)
        else:
            await self._bot.call("editMessageText", arguments | {"message_id": int(message)})

    async def is_followed_by(self, post: str, message: Message) -> bool:
        """As `ChatSink.is_followed_by`. There is no history, so only consecutive ids prove it."""
        return post != "0" and message.id == str(int(post) + 1) and _answers_no_other(post, message)

    def may_skip_ids(self, post: str, message: Message) -> bool:
        """As `ChatSink.may_skip_ids`. In a group, the bot may not hear what is said in between."""
        return message.raw.get("chat", {}).get("type") == "private" and _answers_no_other(post, message)

    async def _ping(self) -> None:
        await self._bot.call("getMe", {})

    async def _send(self, post: Post, key: str, gate: Gate) -> Json:
        try:
            sent = await self._send_to_chat(post, gate)
        except Rejected as rejected:
            # A supergroup numbers its messages anew, so the answered id would be another message's. An ephemeral
            # message takes replies for 15 s, and an admin can write to its sender later too.
            supergroup = _supergroup(rejected)
            if supergroup is None and not str(post.thread).startswith(PRIVATE):
                raise
            again = msgspec.structs.replace(post, chat=supergroup or post.chat, reply_to=None)
            sent = await self._send_to_chat(again, gate)
        return {"chat": str(sent["chat"]["id"]), "id": str(sent["message_id"])}

    async def _send_to_chat(self, post: Post, gate: Gate) -> Any:
        place = _place(post)
        if post.file is None:
            return await self._bot.call("sendMessage", place | _content(post), gate=gate)
        upload = InputFile(post.file.content, filename=post.file.name)
        upload.mimetype = post.file.media_type
        form = SHOWN_AS.get(post.file.media_type.partition(";")[0])
        if form is not None and (form != "photo" or len(post.file.content) <= PHOTO_BYTES_MAX):
            try:
                return await self._bot.call(f"send{form}", place | {form: upload}, gate=gate)
            except Rejected as rejected:  # a photo may be too long, and a user may refuse voice messages
                if rejected.status != 400 or _supergroup(rejected) is not None:
                    raise
        return await self._bot.call("sendDocument", place | {"document": upload}, gate=gate)

    def _is_of_recipient(self, rejected: Rejected) -> bool:
        return rejected.fields.get("error_code") == 403


def _answers_no_other(post: str, message: Message) -> bool:
    replied = str(message.raw.get("reply_to_message", {}).get("message_id", post))  # in a topic, its start
    return replied in (post, message.thread) and "external_reply" not in message.raw


def _supergroup(rejected: Rejected) -> int | None:
    match rejected.fields:
        case {"parameters": {"migrate_to_chat_id": int(chat)}}:
            return chat
    return None


def _place(post: Post) -> dict[str, Any]:
    arguments: dict[str, Any] = {"chat_id": post.chat}
    thread = "" if post.thread is None else str(post.thread)
    ephemeral = EPHEMERAL_ID.fullmatch(str(post.reply_to))
    user = ephemeral["user"] if ephemeral else None
    if thread.startswith(PRIVATE):
        user, _, thread = thread.removeprefix(PRIVATE).partition(":")
    try:
        if user is not None:  # also in the form of Bot API 10.2, which would ignore the newer one and post in public
            receiver = {"receiver_user_id": int(user)}
            arguments |= {**receiver, "ephemeral_message_parameters": receiver}
        if thread:
            name = "direct_messages_topic_id" if thread.startswith(DIRECT) else "message_thread_id"
            arguments[name] = int(thread.removeprefix(DIRECT))
        if ephemeral:
            arguments["reply_parameters"] = {"ephemeral_message_id": int(ephemeral["id"])}
        elif post.reply_to is not None:
            arguments["reply_parameters"] = {"message_id": int(post.reply_to), "allow_sending_without_reply": True}
    except ValueError:
        raise SinkRefused("`thread` and `reply_to` are numbers on Telegram", permanent=True) from None
    return arguments


def _content(post: Post) -> dict[str, Any]:
    buttons = [{"text": label, "callback_data": data} for label, data in post.buttons]
    fits_a_row = len(buttons) <= ROW_BUTTONS_MAX and sum(len(label) for label, _ in post.buttons) <= ROW_CHARS_MAX
    rows = [buttons] if fits_a_row else [[button] for button in buttons]
    return {
        "text": post.text,
        "parse_mode": "HTML" if post.markup else None,
        "link_preview_options": {"is_disabled": not post.is_trusted},
        "reply_markup": {"inline_keyboard": rows} if buttons else None,
    }
