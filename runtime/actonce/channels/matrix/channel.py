"""The declaration of a Matrix bot."""

from __future__ import annotations

from functools import partial
from typing import Any, NoReturn

from actonce.channels.access import Allow
from actonce.channels.api import Api, checked_token
from actonce.channels.attachments import Attachment
from actonce.channels.channel import Channel
from actonce.channels.indicators import Typing
from actonce.channels.markdown import MATRIX
from actonce.channels.matrix import media
from actonce.channels.matrix.homeserver import API, authorization, part
from actonce.channels.matrix.posts import MatrixPosts
from actonce.channels.matrix.rooms import BACKLOG_S
from actonce.channels.matrix.source import MatrixSource
from actonce.channels.matrix.verdicts import HINT, TypedVerdicts
from actonce.channels.messages import Message
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError, PayloadTooLarge, WaitTimeout
from actonce.core.naming import parse_duration_s
from actonce.engine.handler import adapter_api
from actonce.features.chats.senders import Sender
from actonce.features.sources.listeners import SourceContext
from actonce.model.agent import Agent

TYPING_MS = 10_000
TYPING_REFRESH_S = 7.0
NO_BUTTONS = "Matrix has no buttons: send the question with reply, and wait for the answer with ctx.next_message"


class Matrix(Channel):
    """A Matrix account as the source and sink of an agent, for unencrypted rooms.

    Each replica listens, and keeps its position in the file `REPLICA.NAME-position` in the working directory.

    The bot follows an upgraded room to the new one, though a private room must invite it again. Its own mentions never
    notify, and it cannot turn off link previews.

    Args:
        homeserver: its URL, such as `https://matrix.example`.
        token: an access token of the bot's account. Give all replicas the same one if you can, because the homeserver
            then discards duplicates, even in a long partition.
        allow: the ids of the users and rooms that may use the bot, a predicate of the `Message`, or "anyone" for a
            public bot. A channel that only sends needs none.
        accept_invites: join a room if `allow` admits the invitation, as a message without text from the inviter.
        shared_device: True only if all replicas use one token. An in-doubt post is then resent within 30 minutes, and
            not looked up, so tokens of different devices cause duplicates. To replace the token, shut down all
            replicas, log in with the old `device_id`, and start them with the new token.
        notify: False sends texts as notices, which notify nobody and which other bots do not answer.
        name: of the sink, the source and the kind of task.
        timeout: limit for one request.
        proxy: as for `HttpSink`.
    """

    _id_pattern = r"@[^\s:]+:[^\s,]+|![^\s,]+"

    def __init__(
        self,
        agent: Agent,
        homeserver: str,
        token: str,
        *,
        allow: Allow = None,
        accept_invites: bool = True,
        shared_device: bool = False,
        notify: bool = True,
        name: str = "matrix",
        timeout: Duration = "10s",
        proxy: str | None = None,
    ) -> None:
        if "://" not in str(homeserver):  # not quoted, since it may be the token
            raise ConfigError("the second argument of Matrix is the homeserver's URL, such as https://matrix.example")
        token = checked_token(token, what="the Matrix access token")
        timeout_s = parse_duration_s(timeout)
        api = Api(homeserver, service="Matrix", tokens=[token], timeout_s=timeout_s, proxy=proxy, keeps=True)
        self._token = token
        self._accept_invites = accept_invites
        self._user = ""
        self._typing = Typing(
            show=partial(self._set_typing, {"typing": True, "timeout": TYPING_MS}),
            clear=partial(self._set_typing, {"typing": False}),
            refresh_s=TYPING_REFRESH_S,
        )
        sink = MatrixPosts(api, token, shared_device=shared_device, notify=notify)
        super().__init__(agent, name=name, sink=sink, allow=allow)

    def escape(self, text: str) -> str:
        """Quote text inside a message that is sent with `markup=True`, which is Matrix's HTML."""
        return MATRIX.escape(text)

    def ask(self, *arguments: Any, **options: Any) -> NoReturn:
        """Raises `ConfigError`, because Matrix has no buttons. Use `reply` and `ctx.next_message`."""
        raise ConfigError(NO_BUTTONS)

    def approver(self, *arguments: Any, **options: Any) -> NoReturn:
        """Raises `ConfigError`, as `ask` does."""
        raise ConfigError(NO_BUTTONS)

    async def _approve(self, ctx: Any, sender: Sender, text: str, **options: Any) -> bool:
        if not adapter_api.is_turn(ctx, of_chat=False):  # no message could reach it
            return bool(await options["signalled"]())
        verdicts = TypedVerdicts(ctx, sender)
        try:
            is_approved = await super()._approve(ctx, sender, f"{text}\n\n{HINT}", typed=verdicts.next, **options)
        except WaitTimeout:
            await verdicts.queue_others()
            raise
        await verdicts.queue_others()
        return is_approved

    def _split(self, text: str, *, markup: bool) -> list[str]:
        limit = self.sink.size_max
        if markup and MATRIX.size(text) > limit:
            raise PayloadTooLarge(f"HTML cannot be split: send at most {limit:,} bytes at once, or markdown=True")
        return super()._split(text, markup=markup)

    def _declare_source(self, *, guard: str) -> None:
        self._agent.source(name=self.name)(self._listen)

    async def _listen(self, ctx: SourceContext) -> None:
        retention_s = self._agent.tasks[self.name].retention_s or ctx.retention_s
        source = MatrixSource(
            self.sink.api.url,
            self._token,
            reception=self._reception(ctx),
            accept_invites=self._accept_invites,
            backlog_s=min(BACKLOG_S, retention_s),  # a replica that returns must not submit a forgotten task again
            proxy=self.sink.api.proxy_option,
        )
        await source.listen()

    async def _fetch(self, attachment: Attachment, bytes_max: int) -> bytes:
        return await media.download(self.sink.api, self._token, attachment.source, bytes_max=bytes_max)

    async def _set_typing(self, state: dict[str, Any], api: Api, message: Message) -> None:
        headers = authorization(self._token)
        if not self._user:
            match (await api.request("GET", f"{api.url}{API}/account/whoami", headers=headers)).json:
                case {"user_id": str(user)}:
                    self._user = user
        url = f"{api.url}{API}/rooms/{part(message.chat)}/typing/{part(self._user)}"
        await api.request("PUT", url, headers=headers, json=state)
