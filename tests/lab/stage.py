"""Real replicas, each on a host of its own on one wire; the feed and we stand outside, and reach all of them always."""

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests.lab.namespaces import Node
from tests.lab.support import SOURCES
from tests.lab.wire import Wire

from actonce.core.http_protocol import http_token
from actonce.lab.bench.event_log import Reader
from actonce.lab.demo.feed import Feed, as_json
from actonce.lab.mesh import Mesh, Replica
from actonce.lab.processes import Network

PORT, FEED_PORT = 7420, 7430
NAMES = "abc"
FEED_DELAY_MS = 15.0
AGENT = "tests.lab.agent:agent"


class Stage(Mesh):
    """`async with Stage(...) as stage`: the mesh is whole; after it, nothing runs. Replica i stands on node i + 1."""

    def __init__(
        self,
        folder: Path,
        nodes: Sequence[Node],
        seed: int,
        environment: dict[str, str],
        special: dict[str, dict[str, str]],
        names: str = NAMES,
        options: Sequence[str] = (f"--roster={','.join(NAMES)}",),
    ) -> None:
        """
        Args:
            environment: of all replicas.
            special: of single ones, by name.
            names: of the replicas, one letter each. Further nodes stay empty.
            options: of `actonce run`, beside the secret.
        """
        self.wire = Wire(nodes, seed)
        self.diary = Reader(folder / "diary")
        self.feed = Feed(host=nodes[0].address, port=FEED_PORT, delay_ms=FEED_DELAY_MS)
        self._hosts = dict(zip(names, nodes[1 : 1 + len(names)], strict=True))
        self._special = special
        secret = folder / "secret"
        secret.write_text(secrets.token_hex(32))
        self._headers = [("Authorization", f"Bearer {http_token(secret.read_bytes())}")]
        common = {
            "PYTHONPATH": SOURCES,
            "ACTONCE_DEMO_FEED": self.feed.url,
            "ACTONCE_BENCH_DIARY": str(folder / "diary"),
        }
        network = Network({name: f"{node.address}:{PORT}" for name, node in self._hosts.items()})
        super().__init__(folder, network, AGENT, common | environment, [*options, f"--secret-file={secret}"])

    def make_replica(self, name: str, environment: Mapping[str, str]) -> Replica:
        own = {**environment, "ACTONCE_LAB_HOST": f"host-{name}", **self._special.get(name, {})}
        return Replica(name, self.network.addresses[name], self.folder, own, self._headers, self._hosts[name].enter)

    async def launch(self) -> None:
        self.wire.start()
        self.stack.callback(self.wire.stop)
        await self.stack.enter_async_context(self.feed)
        await super().launch()

    def nodes(self, names: str) -> list[int]:
        """Their places on the wire."""
        return [NAMES.index(name) + 1 for name in names]

    def posts(self) -> list[dict[str, Any]]:
        """All that reached the feed."""
        return [as_json(post) for post in self.feed.posts]
