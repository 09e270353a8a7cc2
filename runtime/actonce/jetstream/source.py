"""A source that turns the messages of a JetStream stream into turns of conversations.

Every replica of a mesh pulls from each of the mesh's partitions. A partition offers one message at a time, and the
replica acknowledges it after `submit` has returned. So:

- Nothing is lost: a message whose replica dies or waits is offered again.
- Nothing runs twice: every delivery of a message has the same key.
- Order holds: the next message is offered only once all members have read this turn, so it sorts behind it.
- An overloaded mesh takes no more: `submit` waits, and the backlog stays in the stream.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from hashlib import blake2b
from urllib.parse import unquote

import anyio
from nats.aio.msg import Msg
from nats.js import JetStreamContext

from actonce.core.errors import ActonceError, ConfigError, Draining, PayloadInvalid, PayloadTooLarge, told
from actonce.core.kinds import KindOrHandler, kind_name
from actonce.core.naming import check_name, is_key_text
from actonce.core.settings import KEY_BYTES_MAX
from actonce.features.sources.listeners import SourceContext, submit_dead_letter
from actonce.jetstream.partitions import Partitions
from actonce.jetstream.server import Server, close
from actonce.model.agent import Agent
from actonce_transports import Tls
from actonce_transports.nats_client import NATS_ERRORS, NatsClient, is_refusal

PARTITIONS_MAX = 256
COPIES_MAX = 5
REQUEST_S = 3.0
PULL_S = 2.0
"""How long one pull waits. A pull is lost when the consumer's leader changes."""
PULL_PAUSE_S = 0.05
"""The client also reports a pull that the server turns down at once as a timeout."""
PAUSE_S = 0.25
PATIENCE_S = 15.0
DRAINING_PAUSE_S = 1.0
CHECK_S = 15.0
"""The interval between checks that the consumers still exist, answer, and are ours."""


class SourceUnreachable(ActonceError):
    """The stream cannot be read now. The listener is started again, and `status` reports it meanwhile."""


class JetStreamSource:
    """Declares a listener on the agent that submits each message of `STREAM.CONVERSATION` as a turn.

    The conversation is the subject's last token, percent-decoded. The stream hashes each conversation to a partition.
    The source acknowledges a message after it has submitted it, and otherwise the stream offers it again after 5 s. A
    partition offers its next message only after that, so the order survives a failover. While the mesh is overloaded or
    draining, messages stay in the stream. A message that cannot be decoded or stored becomes a dead letter, and its
    partition continues. A stream that the source creates is on disk, and keeps messages for the mesh's retention.

    Mesh `m` of `n` reads the partitions whose number is `m` modulo `n`. A conversation's memory cannot move between
    meshes, so a source refuses a partition that another mesh has read, and `actonce status` reports it. That includes a
    mesh with the same number, and one that was bootstrapped again on empty disks. To change `meshes` anyway, shut down
    all sources, let their open tasks finish, and start them with the new numbers and `take_over=True`. They continue
    where the others left off. Remove that option afterwards, because it turns the check off.
    """

    def __init__(
        self,
        agent: Agent,
        url: str,
        *,
        kind: KindOrHandler,
        partitions: int = 16,
        mesh: int = 0,
        meshes: int = 1,
        take_over: bool = False,
        copies: int | None = None,
        decode: Callable[[bytes], object] = json.loads,
        name: str | None = None,
        tls: Tls | None = None,
    ) -> None:
        """
        Args:
            url: `nats://HOST:4222/STREAM`, with commas between the hosts of a cluster. A missing stream is created.
            kind: of the tasks.
            partitions: fixed when the stream is created, and the most meshes that can share it. Each submits one
                message at a time.
            mesh, meshes: this mesh's number, from 0, and how many share the stream. Several rule out a split.
            take_over: read partitions that another mesh has read so far. Their conversations' memory stays there.
            copies: of a stream that is created. By default 3, or one on each node if there are fewer.
            decode: makes the payload from a message's bytes. If it raises, the message becomes a dead letter.
            name: of the source; `kind` by default.
            tls: the CA of the servers, and a client certificate.

        Raises:
            ConfigError: an option is invalid.
        """
        if not isinstance(agent, Agent):
            raise ConfigError("the first argument of JetStreamSource is the agent, and the second the URL")
        kind = kind_name(kind)
        check_name("a kind", kind)
        _check_number("partitions", partitions, least=1, most=PARTITIONS_MAX)
        _check_number("meshes", meshes, least=1, most=partitions)
        _check_number("mesh", mesh, least=0, most=meshes - 1)
        if copies is not None:
            _check_number("copies", copies, least=1, most=COPIES_MAX)
        if not callable(decode):
            raise ConfigError(f"decode={decode!r}: use a function of bytes, such as bytes.decode")
        self._server = Server(url, tls=tls)
        self._partitions = Partitions(
            stream=self._server.stream,
            agent=agent.name,
            count=partitions,
            mesh=mesh,
            meshes=meshes,
            take_over=take_over,
        )
        self._kind = kind
        self._copies = copies
        self._decode = decode
        name = kind if name is None else name
        agent.source(name=name)(self._listen)
        if meshes > 1:
            why = f"source {name!r} reads one share of {meshes}, and only the home cell runs sources"
            agent.sources[name] = replace(agent.sources[name], split_refusal=f"{why}: leave out mesh= and meshes=")

    async def _listen(self, ctx: SourceContext) -> None:
        """Connect again and again. Fail, so that `status` reports it, when that takes longer than an election."""
        report_at = anyio.current_time() + PATIENCE_S
        while True:
            try:
                client = await self._server.connect()
                try:
                    await self._prepare(ctx, client)
                    await self._read(ctx, client)
                finally:
                    await close(client)
                report_at = anyio.current_time() + PATIENCE_S
            except NATS_ERRORS as error:
                if is_refusal(error) or anyio.current_time() >= report_at:
                    raise SourceUnreachable(f"{self._server.where}: {self._server.describe(error)}") from None
            await anyio.sleep(PAUSE_S)

    async def _prepare(self, ctx: SourceContext, client: NatsClient) -> None:
        await self._partitions.prepare(ctx, client.jetstream(timeout=REQUEST_S), copies=self._copies)

    async def _read(self, ctx: SourceContext, client: NatsClient) -> None:
        """Read all our partitions until the connection ends or a check fails."""
        try:
            async with anyio.create_task_group() as group:
                for partition in self._partitions.own:
                    group.start_soon(self._read_partition, ctx, client, partition)
                await self._watch(ctx, client)
                group.cancel_scope.cancel()
        except ExceptionGroup as errors:  # `status` shows one error
            raise errors.exceptions[0] from None

    async def _watch(self, ctx: SourceContext, client: NatsClient) -> None:
        while True:
            with anyio.move_on_after(CHECK_S):
                await client.closed.wait()
                return
            try:
                await self._prepare(ctx, client)
            except NATS_ERRORS:
                return

    async def _read_partition(self, ctx: SourceContext, client: NatsClient, partition: int) -> None:
        consumer = self._partitions.consumer(partition)
        jetstream = client.jetstream(timeout=REQUEST_S)
        pulls = None
        is_marked = False
        while client.is_connected:
            try:
                pulls = pulls or await jetstream.pull_subscribe_bind(consumer, self._server.stream)
                with anyio.fail_after(PULL_S + REQUEST_S):
                    (message,) = await pulls.fetch(1, timeout=PULL_S)
                if not is_marked:
                    await self._check_owner(ctx, jetstream, partition, message)
                await self._submit(ctx, message)
                is_marked = is_marked or await self._partitions.mark(ctx, jetstream, partition)
                await message.ack()
            except NATS_ERRORS as error:
                await anyio.sleep(PULL_PAUSE_S if isinstance(error, TimeoutError) else PAUSE_S)

    async def _check_owner(self, ctx: SourceContext, jetstream: JetStreamContext, partition: int, message: Msg) -> None:
        """Another mesh may have marked the partition since our last check. It then gets the message at once."""
        try:
            await self._partitions.prepare_consumer(ctx, jetstream, partition)
        except ConfigError:
            await message.nak()
            raise

    async def _submit(self, ctx: SourceContext, message: Msg) -> None:
        while True:
            try:
                await self._submit_or_refuse(ctx, message)
                return
            except Draining:
                await anyio.sleep(DRAINING_PAUSE_S)

    async def _submit_or_refuse(self, ctx: SourceContext, message: Msg) -> None:
        key = _key(message)
        try:
            conversation = unquote(message.subject.rpartition(".")[2], errors="strict")
            payload = self._decode(message.data)
        except Exception as error:
            reason = f"the message to {message.subject!r} cannot be decoded: {told(error)}"
        else:
            try:
                await ctx.submit(self._kind, payload, key=key, conversation=conversation)
                return
            except (PayloadInvalid, PayloadTooLarge) as error:
                reason = str(error)
        item = message.data.decode(errors="backslashreplace")
        await submit_dead_letter(ctx, kind=self._kind, key=key, item=item, reason=reason)


def _key(message: Msg) -> str:
    """The publisher's id, or else the place in the stream. The time tells a stream from an earlier one of its name."""
    message_id = (message.headers or {}).get("Nats-Msg-Id")
    if not message_id:
        stored = message.metadata
        return f"{stored.stream}-{stored.sequence.stream}-{round(stored.timestamp.timestamp() * 1000)}"
    if is_key_text(message_id) and len(message_id.encode()) <= KEY_BYTES_MAX:
        return message_id
    return blake2b(message_id.encode(), digest_size=16).hexdigest()


def _check_number(option: str, value: object, *, least: int, most: int) -> None:
    if type(value) is not int or not least <= value <= most:
        raise ConfigError(f"{option}={value!r}: use a whole number from {least} to {most}")
