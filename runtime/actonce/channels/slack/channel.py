"""The declaration of a Slack app."""

from __future__ import annotations

from functools import partial

from actonce.channels.access import Allow
from actonce.channels.api import Api, Rejected, checked_token
from actonce.channels.attachments import Attachment
from actonce.channels.channel import Channel
from actonce.channels.clicks import Clicks
from actonce.channels.follower import declare_follower
from actonce.channels.indicators import Typing
from actonce.channels.markdown import SLACK
from actonce.channels.messages import Message
from actonce.channels.slack.client import WebClient, download
from actonce.channels.slack.sink import SlackSink
from actonce.channels.slack.source import SlackSource
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.naming import parse_duration_s
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent

TYPING_REFRESH_S = 30.0
"""Slack shows a status for two minutes, or until the app posts in its thread."""


class Slack(Channel):
    """A Slack app as the source and sink of an agent.

    Args:
        token: the bot token, `xoxb-...`.
        app_token: the app-level token for Socket Mode, `xapp-...`. Only `on_message` needs it.
        mentions_only: outside direct messages, handle only those that mention the bot.
        allow: the ids of the users and chats that may use the bot, a predicate of the `Message`, or "anyone" for a
            public bot. A channel that only sends needs none.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request. After a crash, a message that is not found is sent again this much later.
            Raise it to send large files over a slow link.
        proxy: as for `HttpSink`.
        api_url: for GovSlack.
    """

    _id_pattern = "[UWCDG][A-Z0-9]+"

    def __init__(
        self,
        agent: Agent,
        token: str,
        *,
        app_token: str | None = None,
        mentions_only: bool = True,
        allow: Allow = None,
        name: str = "slack",
        timeout: Duration = "10s",
        proxy: str | None = None,
        api_url: str = "https://slack.com/api",
    ) -> None:
        tokens = [checked_token(token, what="the Slack bot token")]
        if tokens[0].startswith("xapp-"):
            raise ConfigError("the Slack bot token begins with xoxb-; give the one with xapp- as app_token=")
        if app_token is not None:
            tokens.append(checked_token(app_token, what="the Slack app token"))
        api = Api(api_url, service="Slack", tokens=tokens, timeout_s=parse_duration_s(timeout), proxy=proxy, keeps=True)
        self._tokens = tokens
        self._mentions_only = mentions_only
        self._typing = Typing(
            show=partial(self._set_status, "is typing..."),
            clear=partial(self._set_status, ""),
            refresh_s=TYPING_REFRESH_S,
        )
        super().__init__(agent, name=name, sink=SlackSink(api, tokens[0]), allow=allow)

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, so that it makes no mention or link.

        Slack has no escape for `*`, `_` and `~`.
        """
        return SLACK.escape(text)

    def _declare_source(self, *, guard: str) -> None:
        if len(self._tokens) < 2:
            raise ConfigError("to receive from Slack, turn on Socket Mode and give its token as app_token='xapp-...'")
        declare_follower(self._agent, self._source, answers=self._answers, name=self.name, guard=guard)

    def _source(self, ctx: SourceContext) -> SlackSource:
        reception = self._reception(ctx)
        clicks = Clicks(reception, kind=self.name, sink=self.sink)
        return SlackSource(
            self.sink.api, *self._tokens, reception=reception, clicks=clicks, mentions_only=self._mentions_only
        )

    async def _fetch(self, attachment: Attachment, bytes_max: int) -> bytes:
        return await download(WebClient(self.sink.api, self._tokens[0]), attachment.id, bytes_max)

    async def _set_status(self, status: str, api: Api, message: Message) -> None:
        """The only indicator that an app can show is the status of a thread. Elsewhere it would open an empty one.

        The deprecated method comes first, because its status expires if this replica dies. Its successor's stays for an
        hour. The library would print a warning for it.
        """
        if message.thread is None:
            return
        thread = {"channel_id": message.chat, "thread_ts": message.thread}
        headers = {"Authorization": f"Bearer {self._tokens[0]}"}
        try:
            await api.request(
                "POST", f"{api.url}/assistant.threads.setStatus", headers=headers, data=thread | {"status": status}
            )
        except Rejected:
            await WebClient(api, self._tokens[0]).agents_sessions_setStatus(
                **thread, status="processing" if status else "active"
            )
