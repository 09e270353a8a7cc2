"""Declarations of task sources: listeners, polls and webhooks. Nothing runs here."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, overload

from actonce.core.auth.signatures import Secrets
from actonce.core.durations import Duration
from actonce.core.errors import ConfigError
from actonce.core.kinds import KindOrHandler, kind_name
from actonce.core.naming import Key, check_name, parse_duration_s
from actonce.model.conversations import KeyFunction, check_key_function
from actonce.model.reclaim import RECLAIM
from actonce.model.webhooks import Webhook, make_webhook

Function = TypeVar("Function", bound=Callable[..., Any])
POLLER = "poll:"
"""Begins the kind, and the id, of each task that polls."""
ATTEMPTS = 2**40
"""Retries of a polling task: in effect it never fails permanently."""


@dataclass(frozen=True, slots=True)
class Source:
    """A listener: `listen(ctx)` runs on every replica, for as long as the replica does."""

    name: str
    listen: Callable[..., Any]
    in_every_cell: bool = False
    """It receives nothing, and serves its replica's runs. Any other runs only in the home cell."""
    split_refusal: str = ""
    """Why a cell that has it cannot be split, with the cure."""


@dataclass(frozen=True, slots=True)
class Poll:
    """A function that one replica at a time calls repeatedly, with the cursor that it last returned."""

    name: str
    function: Callable[..., Any]
    kind: str
    """The default task kind of its items."""
    period_s: float
    timeout_s: float
    """Of one call."""

    @property
    def task(self) -> str:
        """The id and kind of the endless task whose owner polls."""
        return POLLER + self.name


class _ItemFields(NamedTuple):
    key: Key
    """The item's external id. Items with equal kind and key are one task, however often they are found."""
    payload: Any
    """JSON-like or typed."""
    kind: KindOrHandler | None = None


class Item(_ItemFields):
    """An item found by a poll, which becomes a task. A plain tuple of `key`, `payload` and `kind` works too.

    `key` is the item's external id: items with equal kind and key are one task. `conversation` is as in
    `Replica.submit`. It is no part of the tuple, which unpacks into three values.
    """

    conversation: Key | None = None

    def __new__(
        cls, key: Key, payload: Any, kind: KindOrHandler | None = None, *, conversation: Key | None = None
    ) -> Item:
        item = super().__new__(cls, key, payload, kind)
        item.conversation = conversation
        return item


class Polled(NamedTuple):
    """The result of a poll. A plain tuple of the same fields works too."""

    items: Sequence[Item | tuple[Key, Any] | tuple[Key, Any, KindOrHandler | None]]
    cursor: Any
    """Where the next call continues. Opaque, and always of the same type. None only until there is a first cursor."""
    more: bool = False
    """More items are available: call again at once."""


class SourceDeclarations:
    """The part of an `Agent` that declares sources."""

    __slots__ = ()
    if TYPE_CHECKING:
        tasks: dict[str, Any]
        sources: dict[str, Source]
        polls: dict[str, Poll]
        webhooks: dict[str, Webhook]

        def _task(self, *options: Any, **more: Any) -> Callable[[Function], Function]: ...

    @overload
    def source(self, listen: Function) -> Function: ...

    @overload
    def source(self, *, name: str | None = None) -> Callable[[Function], Function]: ...

    def source(self, listen: Any = None, *, name: str | None = None) -> Any:
        """Run the decorated `async def listen(ctx)` on every replica. It submits messages with `ctx.submit(...)`.

        Use it as `@agent.source` or `@agent.source(name="room")`; the name defaults to the function's. Every replica
        receives every message, and equal keys are one task. See `SourceContext`.

        A listener that fails or returns is restarted, with a backoff of up to a minute. A replica that shuts down
        cancels its listeners only after its handlers have ended, so a listener can keep a client open for a sink.
        """

        def register(listen: Function) -> Function:
            if not inspect.iscoroutinefunction(listen):
                it = getattr(listen, "__name__", repr(listen))  # a thread could not be stopped when its replica leaves
                raise ConfigError(f"{it!r} cannot be a source: it has to be an async function (async def {it}(ctx))")
            named = self._name_source(listen, name)
            self.sources[named] = Source(named, listen)
            return listen

        return register if listen is None else register(listen)

    def poll(
        self,
        period: Duration,
        *,
        kind: KindOrHandler,
        name: str | None = None,
        timeout: Duration = "1m",
        placement: str = "spread",
        stand_in_after: Duration | None = None,
        guard: str | None = None,
    ) -> Callable[[Function], Function]:
        """Call the decorated `poll(ctx, cursor)` every `period`, on one replica at a time; the others stand by.

        It returns `(items, cursor)`: see `Polled`. Items become tasks. Once those are on disk and read by every replica
        in play, the cursor is stored, and the next call, on any replica, starts from it. The first call gets None. A
        call that raises, or returns an invalid cursor, changes nothing and is retried with backoff. An item that
        cannot be stored goes to the dead letters.

        One call returns at most 1,000 items, and a cursor of at most 16 KiB. After an error, the next call comes no
        sooner than the response's `Retry-After` asks, unless a restart or a failover comes first. To interrupt the
        polling, run `actonce pause --kind poll:NAME`, and later `actonce resume` with the same option.

        Args:
            kind: the task kind of items that name none. It cannot have "local" placement.
            name: the source's name; the function's name by default. The cursor is stored under it. A new name waits
                while a removed poll has left a cursor for the same kind, and `actonce status` says how to go on.
            timeout: limit for one call. In a sync function, give your HTTP client a shorter timeout of its own.
                `requests` has none by default, and each call that hangs keeps its thread and its socket.
            placement, stand_in_after, guard: which replica polls: as for `task`, but not "local". With "majority", the
                minority side of a partition does not poll.
        """
        if placement == "local":
            raise ConfigError("placement='local': nobody receives a poll; use 'spread' or 'primary'")
        item_kind = kind_name(kind)
        period_s = parse_duration_s(period)
        timeout_s = parse_duration_s(timeout)

        def register(function: Function) -> Function:
            made = Poll(self._name_source(function, name), function, item_kind, period_s, timeout_s)
            self._task(
                kind=made.task,
                retries=ATTEMPTS,
                timeout=None,
                on_doubt=None,
                on_changed="adapt",
                placement=placement,
                stand_in_after=stand_in_after,
                guard=guard,
                poll=made,
            )(function)
            self.polls[made.name] = made
            return function

        return register

    def webhook(
        self,
        path: str,
        *,
        kind: KindOrHandler,
        id_header: str | None = None,
        id_field: str | Sequence[str] | None = None,
        signature: str | None = None,
        secret: Secrets | None = None,
        headers: str | Sequence[str] = (),
        conversation: KeyFunction | None = None,
    ) -> None:
        """Make tasks of `kind` from what is sent to `POST /hook/PATH` on any replica's port.

        Without `id_header`, `id_field` and `signature`, events are CloudEvents 1.0, named by their `source` and `id`.
        They may come in structured or binary mode, but not in batches. The payload is the whole event, with its content
        under `data`, or under `data_base64` if that is neither JSON nor text. A sender that validates the webhook with
        `OPTIONS` is granted any origin and rate.

        A signed webhook also accepts forms, which GitHub sends by default, and Slack for commands and interactions. The
        payload is then a dict of the form's fields. If the form has only a field `payload`, it is the JSON in that
        field. The replica answers Slack's `url_verification` itself, without a task.

        Of two different events with one id, the first counts, and the replica logs a warning. It logs none if they
        reach two replicas at the same moment. If several webhooks feed one kind, their keys begin with the path, but
        webhooks for CloudEvents and for plain JSON do not change each other's keys.

        Args:
            path: such as "orders" or "shop/orders".
            id_header: the header that names an event, such as "X-Delivery-Id", for senders of plain JSON.
            id_field: the field of the body that names an event, such as "id" or "event.id"; or several together.
            signature: "github", "slack", "stripe", "standard" (Standard Webhooks) or "telegram". Every request must
                then be signed, and needs no token. Events are named by the sender's own id by default. The Ed25519
                signatures of Standard Webhooks are not supported.
            secret: the sender's signing secret, or a list of them while it is being rotated.
            headers: request headers that the handler needs, such as "X-GitHub-Event". With them the payload is
                `{"headers": {name: value}, "body": event}`.
            conversation: a function from the payload to the key of its conversation, in place of the kind's own. If
                either function fails, the sender gets status 400 and nothing is stored.
        """
        check_key_function(conversation)
        kind = kind_name(kind)
        hook = make_webhook(
            path, kind=kind, id_header=id_header, id_field=id_field, signature=signature, secret=secret, headers=headers
        )
        if path in self.webhooks:
            raise ConfigError(f"webhook {path!r} is declared twice")
        self.webhooks[path] = replace(hook, conversation=conversation)

    def _name_source(self, function: Any, name: object) -> str:
        named = getattr(function, "__name__", repr(function)) if name is None else name
        check_name("a source", named)
        if named in self.sources or named in self.polls:
            raise ConfigError(f"source {named!r} is declared twice: give one of them another name")
        assert isinstance(named, str)
        return named

    def _check_sources(self) -> None:
        """
        Raises:
            ConfigError: items of a poll, or events of a webhook, have no handler.
        """
        wanted = {f"poll {one.name!r}": one.kind for one in self.polls.values()}
        wanted |= {f"webhook {one.path!r}": one.kind for one in self.webhooks.values()}
        handled = {kind: spec for kind, spec in self.tasks.items() if spec.poll is None and kind != RECLAIM}
        for what, kind in sorted(wanted.items()):
            spec = handled.get(kind)
            if spec is None:
                known = ", ".join(sorted(handled)) or "none"
                raise ConfigError(f"{what}: the agent has no handler for {kind!r}; it has: {known}")
            if str(spec.placement) == "local":
                raise ConfigError(f"{what}: {kind!r} is placed 'local': what comes in twice would be two tasks")
