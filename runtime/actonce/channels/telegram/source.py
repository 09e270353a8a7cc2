"""One long poll of Telegram: its messages become items, and its clicks are handled before the offset confirms them."""

from __future__ import annotations

from functools import partial
from typing import Any

import anyio

from actonce.channels.clicks import Click, Clicks
from actonce.channels.messages import Message
from actonce.channels.reception import Ignored, Reception
from actonce.channels.telegram.client import BotApi
from actonce.channels.telegram.updates import message_id, read_message
from actonce.channels.typed_answers import TypedAnswers
from actonce.features.sources.state import read_field, write_field
from actonce.model.sources import Item, Polled

LONG_POLL_S = 20


class TelegramSource:
    """One call of the poll."""

    def __init__(self, bot: BotApi, reception: Reception, clicks: Clicks, answers: TypedAnswers) -> None:
        self._bot = bot
        self._reception = reception
        self._clicks = clicks
        self._answers = answers
        self._ctx = reception.ctx
        self._former_chats = f"{self._ctx.name}-former-chats"
        """Names a map in memory, from the id of a supergroup to the one that it had as a group."""

    async def poll(self, cursor: dict[str, int] | None) -> Polled:
        """The cursor holds the offset under the bot's id: with another bot's offset, Telegram would drop updates."""
        updates = await self._get_updates((cursor or {}).get(self._bot.id))
        if not updates:  # the offset is confirmed; drop it, since ids restart at random after an idle week
            return Polled([], {})
        username = await self._bot.username() if "@" in str(updates) else None
        messages: list[Message] = []
        clicks: list[Click] = []
        for update in updates:
            click = self._read_click(update) if "callback_query" in update else None
            if click is not None and any(message.chat == click.chat for message in messages):
                break  # those are stored first, because one may stop the turn that has asked
            offset = update["update_id"] + 1
            if click is not None:
                clicks.append(click)
            elif "callback_query" not in update and (message := await self._read_message(update, username)):
                messages.append(message)
        async with anyio.create_task_group() as group:
            for click in clicks:
                group.start_soon(self._clicks.handle, click)
        self._reception.store_malformed(self._ctx)
        items = [Item(f"{self._bot.id}:{one.chat}:{one.id}", one) for one in messages]
        await self._answers.handle(self._ctx, items)
        return Polled(items, {self._bot.id: offset}, more=True)

    async def _get_updates(self, offset: int | None) -> Any:
        arguments = {"offset": offset, "timeout": LONG_POLL_S, "allowed_updates": ["message", "callback_query"]}
        return await self._bot.call("getUpdates", arguments, timeout_s=LONG_POLL_S + self._bot.api.timeout_s)

    async def _read_message(self, update: dict[str, Any], username: str | None) -> Message | None:
        if "message" not in update:  # an earlier program has asked for this type
            self._reception.ignore(f"event {min(update.keys() - {'update_id'}, default='')}")
            return None
        raw = update["message"]
        read = partial(read_message, raw, former_chat=await self._former_chat(raw), username=username)
        return self._reception.admit(update, read)

    async def _former_chat(self, raw: object) -> str | None:
        """Both chats get a notice of an upgrade, in either order."""
        match raw:
            case {"chat": {"id": int(old)}, "migrate_to_chat_id": int(new)}:
                await write_field(self._ctx, self._former_chats, str(new), str(old))
            case {"chat": {"id": int(new)}, "migrate_from_chat_id": int(old)}:
                await write_field(self._ctx, self._former_chats, str(new), str(old))
            case {"chat": {"id": int(chat), "type": "supergroup"}}:
                former = await read_field(self._ctx, self._former_chats, str(chat))
                return None if former is None else str(former)
        return None

    def _read_click(self, update: dict[str, Any]) -> Click | None:
        with self._reception.reading(update):
            query = update["callback_query"]
            if "message" not in query:
                raise Ignored("event callback_query")
            return Click(
                chat=str(query["message"]["chat"]["id"]),
                message=message_id(query["message"] | {"from": query["from"]}),
                sender=str(query["from"]["id"]),
                data=str(query.get("data")),
                respond=partial(self._respond, query["id"]),
            )
        return None

    async def _respond(self, query: str, refusal: str | None) -> None:
        arguments = {"callback_query_id": query, "text": refusal, "show_alert": refusal is not None}
        await self._bot.call("answerCallbackQuery", arguments)
