"""The declaration of a Discord bot."""

from __future__ import annotations

from actonce.channels.access import Allow
from actonce.channels.api import Api, checked_token
from actonce.channels.attachments import Attachment
from actonce.channels.channel import Channel
from actonce.channels.clicks import Clicks
from actonce.channels.discord.client import HttpClient, checked_id
from actonce.channels.discord.sink import DiscordSink
from actonce.channels.discord.source import DiscordSource
from actonce.channels.follower import declare_follower
from actonce.channels.indicators import Typing
from actonce.channels.markdown import DISCORD
from actonce.channels.messages import Message
from actonce.core.durations import Duration
from actonce.core.naming import parse_duration_s
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent

TYPING_REFRESH_S = 8.0
"""Discord shows it for 10 s."""


class Discord(Channel):
    """A Discord bot as the source and sink of an agent.

    Discord resets a token after 1,000 session starts in a day, and each start of a replica uses one. When 50 are left,
    replicas start no more sessions, and `actonce status` says so. Sharding, which Discord requires from 2,500 servers,
    is not supported.

    Args:
        token: the bot token.
        mentions_only: outside direct messages, handle only those that mention the bot. False needs the privileged
            Message Content intent.
        message_content: use that intent with `mentions_only` too, to read messages that mention only the bot's role.
        allow: the ids of the users and chats that may use the bot, a predicate of the `Message`, or "anyone" for a
            public bot. A channel that only sends needs none.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request. After a crash, a message is sent again with the same nonce this much later.
            Raise it to send large files over a slow link.
        proxy: as for `HttpSink`.
        api_url: the base of the HTTP API, which also names the gateway.
    """

    _id_pattern = "[0-9]+"

    def __init__(
        self,
        agent: Agent,
        token: str,
        *,
        mentions_only: bool = True,
        message_content: bool = False,
        allow: Allow = None,
        name: str = "discord",
        timeout: Duration = "10s",
        proxy: str | None = None,
        api_url: str = "https://discord.com/api/v10",
    ) -> None:
        token = checked_token(token, what="the Discord token")
        timeout_s = parse_duration_s(timeout)
        api = Api(api_url, service="Discord", tokens=[token], timeout_s=timeout_s, proxy=proxy, keeps=True)
        self._token = token
        self._mentions_only = mentions_only
        self._reads_content = message_content or not mentions_only
        self._typing = Typing(show=self._show_typing, refresh_s=TYPING_REFRESH_S)
        super().__init__(agent, name=name, sink=DiscordSink(api, token), allow=allow)

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, which is Discord's Markdown."""
        return DISCORD.escape(text)

    def _declare_source(self, *, guard: str) -> None:
        declare_follower(self._agent, self._source, answers=self._answers, name=self.name, guard=guard)

    def _source(self, ctx: SourceContext) -> DiscordSource:
        reception = self._reception(ctx)
        return DiscordSource(
            self.sink.api,
            self._token,
            reception=reception,
            clicks=Clicks(reception, kind=self.name, sink=self.sink),
            mentions_only=self._mentions_only,
            reads_content=self._reads_content,
        )

    async def _fetch(self, attachment: Attachment, bytes_max: int) -> bytes:
        return await HttpClient(self.sink.api, self._token).download(attachment, bytes_max)

    async def _show_typing(self, api: Api, message: Message) -> None:
        await HttpClient(api, self._token).call("POST", f"/channels/{checked_id(message.chat)}/typing", is_json=False)
