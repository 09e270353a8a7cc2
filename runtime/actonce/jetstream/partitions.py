"""The stream of a source, and the consumers of its partitions.

Publishers send to `STREAM.CONVERSATION`. The stream stores that as `STREAM.PARTITION.CONVERSATION`, by the server's
hash of the conversation. Each partition has one durable consumer for each agent, which names the mesh that reads it:
by its number, and from its first message on by a mark, which tells apart two meshes that were given one number.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from nats.js import JetStreamContext
from nats.js.api import AckPolicy, ConsumerConfig, DiscardPolicy, StorageType, StreamConfig, SubjectTransform
from nats.js.errors import NotFoundError

from actonce.core.errors import ConfigError
from actonce.features.sources.listeners import SourceContext, is_own_mark, mesh_mark
from actonce_transports.nats_client import create_replicated

ACK_WAIT_S = 5.0
"""After this long without an acknowledgement, a message is offered again, perhaps to another replica."""
DUPLICATE_WINDOW_S = 600.0
MESH_KEY = "actonce.mesh"
MARK_KEY = "actonce.mark"
"""Both are in a consumer's metadata."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Partitions:
    """One mesh's share of a stream."""

    stream: str
    agent: str
    count: int
    mesh: int
    meshes: int
    take_over: bool

    @property
    def own(self) -> range:
        """The partitions of this mesh."""
        return range(self.mesh, self.count, self.meshes)

    def consumer(self, partition: int) -> str:
        """The name of a partition's consumer, which can hold no dot."""
        return f"{self.agent.replace('.', '~')}-{partition}"

    async def prepare(self, ctx: SourceContext, jetstream: JetStreamContext, *, copies: int | None) -> None:
        """Create the stream and our consumers, or check those that exist.

        Raises:
            ConfigError: they would lose messages, reorder them, or split a conversation between meshes.
        """
        await self._prepare_stream(jetstream, copies=copies, keep_s=ctx.retention_s)
        for partition in self.own:
            await self.prepare_consumer(ctx, jetstream, partition)

    async def mark(self, ctx: SourceContext, jetstream: JetStreamContext, partition: int) -> bool:
        """Record that this mesh has a message of the partition. False if it has no mark to give yet."""
        found = await self.prepare_consumer(ctx, jetstream, partition)
        metadata = found.metadata or {}
        if MARK_KEY in metadata:
            return True
        mark = await mesh_mark(ctx)
        if mark is None:
            return False
        await jetstream.add_consumer(self.stream, replace(found, metadata={**metadata, MARK_KEY: mark}))
        return True

    async def _prepare_stream(self, jetstream: JetStreamContext, *, copies: int | None, keep_s: float) -> None:
        transform = SubjectTransform(
            src=f"{self.stream}.*", dest=self.stream + ".{{partition(" + str(self.count) + ",1)}}.{{wildcard(1)}}"
        )
        try:
            info = await jetstream.stream_info(self.stream)
        except NotFoundError:
            config = StreamConfig(
                name=self.stream,
                subjects=[transform.src],
                subject_transform=transform,
                storage=StorageType.FILE,
                discard=DiscardPolicy.NEW,
                max_age=keep_s if keep_s != math.inf else None,
                duplicate_window=min(DUPLICATE_WINDOW_S, keep_s),
            )

            async def create(count: int) -> None:
                await jetstream.add_stream(replace(config, num_replicas=count))

            await (create_replicated(create) if copies is None else create(copies))
            info = await jetstream.stream_info(self.stream)
        found = info.config.subject_transform
        if found is None or (found.src, found.dest.replace(" ", "")) != (transform.src, transform.dest):
            has = "none" if found is None else f"{found.src!r} to {found.dest!r}"
            raise ConfigError(
                f"stream {self.stream!r} must transform {transform.src!r} to {transform.dest!r}, and has {has}: "
                "give the partitions= that it was created with, or name a new stream"
            )

    async def prepare_consumer(self, ctx: SourceContext, jetstream: JetStreamContext, partition: int) -> ConsumerConfig:
        """As `prepare`, for one partition."""
        name = self.consumer(partition)
        wanted = ConsumerConfig(
            name=name,
            durable_name=name,
            filter_subject=f"{self.stream}.{partition}.*",
            ack_policy=AckPolicy.EXPLICIT,
            ack_wait=ACK_WAIT_S,
            max_ack_pending=1,
            max_deliver=-1,
            metadata={MESH_KEY: str(self.mesh)},
        )
        try:
            found: ConsumerConfig = (await jetstream.consumer_info(self.stream, name)).config
        except NotFoundError:
            found = (await jetstream.add_consumer(self.stream, wanted)).config
        for field in ("filter_subject", "ack_policy", "max_ack_pending", "max_deliver"):
            if getattr(found, field) != getattr(wanted, field):
                raise ConfigError(
                    f"consumer {name!r} of stream {self.stream!r} has {field} {getattr(found, field)!r}, which can "
                    f"lose or reorder messages: set it to {getattr(wanted, field)!r}"
                )
        metadata = found.metadata or {}
        owner = metadata.get(MESH_KEY)
        mark = metadata.get(MARK_KEY)
        has_our_number = owner == str(self.mesh)
        if has_our_number and (mark is None or await is_own_mark(ctx, mark)):
            return found
        if not self.take_over:
            other = f"another mesh with the number {owner}" if has_our_number else f"mesh {owner}"
            raise ConfigError(
                f"partition {partition} of stream {self.stream!r} belongs to {other}, which has the memory of its "
                "conversations: correct mesh= and meshes=, or move it here with take_over=True"
            )
        taken = {key: value for key, value in metadata.items() if key != MARK_KEY} | {MESH_KEY: str(self.mesh)}
        return (await jetstream.add_consumer(self.stream, replace(found, metadata=taken))).config
