"""The declaration of a Telegram bot."""

from __future__ import annotations

from actonce.channels.access import Allow
from actonce.channels.api import Api, checked_token
from actonce.channels.attachments import Attachment
from actonce.channels.channel import POLL_PERIOD_S, Channel
from actonce.channels.clicks import Clicks
from actonce.channels.indicators import Typing
from actonce.channels.markdown import TELEGRAM
from actonce.channels.messages import Message
from actonce.channels.telegram.client import BotApi
from actonce.channels.telegram.sink import TelegramSink
from actonce.channels.telegram.source import LONG_POLL_S, TelegramSource
from actonce.channels.telegram.updates import DIRECT, EPHEMERAL_ID, PRIVATE
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadTooLarge
from actonce.core.naming import parse_duration_s
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent
from actonce.model.sources import Polled

TYPING_REFRESH_S = 4.0
"""Telegram shows it for 5 s."""


class Telegram(Channel):
    """A Telegram bot as the source and sink of an agent.

    Args:
        token: from BotFather.
        allow: the ids of the users and chats that may use the bot, a predicate of the `Message`, or "anyone" for a
            public bot. A channel that only sends needs none.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request. Raise it to send large files over a slow link.
        proxy: as for `HttpSink`.
        api_url: for a Bot API server of your own.
    """

    _id_pattern = "-?[0-9]+"

    def __init__(
        self,
        agent: Agent,
        token: str,
        *,
        allow: Allow = None,
        name: str = "telegram",
        timeout: Duration = "10s",
        proxy: str | None = None,
        api_url: str = "https://api.telegram.org",
    ) -> None:
        self._token = checked_token(token, what="the Telegram token")
        bot_id, _, secret = self._token.partition(":")
        if not bot_id.isdigit() or not secret:
            raise ConfigError("the Telegram token must have the form 123456:ABC..., as BotFather gives it")
        api = Api(
            api_url, service="Telegram", tokens=[secret], timeout_s=parse_duration_s(timeout), proxy=proxy, keeps=False
        )
        self._bot = BotApi(api, self._token)
        self._typing = Typing(show=self._show_typing, refresh_s=TYPING_REFRESH_S)
        super().__init__(agent, name=name, sink=TelegramSink(self._bot), allow=allow)

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, which is Telegram's HTML."""
        return TELEGRAM.escape(text)

    def _needs_reply_in_each_part(self, reply_to: str | int | None) -> bool:
        return EPHEMERAL_ID.fullmatch(str(reply_to)) is not None

    def _split(self, text: str, *, markup: bool) -> list[str]:
        if not markup:
            return super()._split(text, markup=markup)
        limit = self.sink.size_max
        if (
            TELEGRAM.size(text) > limit
        ):  # Telegram would refuse a part with an open tag, after the earlier ones were sent
            raise PayloadTooLarge(f"HTML cannot be split: send at most {limit:,} characters at once, or markdown=True")
        return [text] if text.strip() else []

    def _declare_source(self, *, guard: str) -> None:
        timeout_s = 2 * LONG_POLL_S + 2 * self._bot.api.timeout_s
        self._agent.poll(POLL_PERIOD_S, kind=self.name, name=self.name, timeout=timeout_s, guard=guard)(self._poll)

    async def _poll(self, ctx: SourceContext, cursor: dict[str, int] | None) -> Polled:
        reception = self._reception(ctx)
        clicks = Clicks(reception, kind=self.name, sink=self.sink)
        return await TelegramSource(self._bot, reception, clicks, self._answers).poll(cursor)

    async def _fetch(self, attachment: Attachment, bytes_max: int) -> bytes:
        return await self._bot.download(attachment.id, bytes_max)

    async def _show_typing(self, api: Api, message: Message) -> None:
        if not (message.thread or "").startswith((DIRECT, PRIVATE)):  # Telegram has none for one person there
            arguments = {"chat_id": message.chat, "message_thread_id": message.thread, "action": "typing"}
            await BotApi(api, self._token).call("sendChatAction", arguments)
