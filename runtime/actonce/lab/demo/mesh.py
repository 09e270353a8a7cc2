"""The demo's processes: replicas of one agent, and the feed to which they post."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from actonce.lab.mesh import ACTONCE, ANSWER_LIMIT_S, ISOLATED, Mesh
from actonce.lab.processes import Child, Network, free_port
from actonce.lab.wire import Wire

FEED_DELAY_MS = 15.0
AGENT = "actonce.lab.demo.agent:agent"


class FeedMesh(Mesh):
    """A mesh whose agent posts to $ACTONCE_DEMO_FEED. `network.cut()` cuts the last replica off from the others."""

    def __init__(
        self,
        folder: Path,
        count: int,
        seed: int,
        target: str = AGENT,
        environment: Mapping[str, str] | None = None,
        options: Sequence[str] = (),
        feed_delay_ms: float = FEED_DELAY_MS,
        cuttable: bool = True,
        checks_fences: bool = False,
    ) -> None:
        """
        Args:
            feed_delay_ms: mean of the wait before the feed answers a post.
            cuttable: False for a mesh as users have it, in which every replica dials every other one directly.
            checks_fences: as for `Feed`.
        """
        self._wire = Wire(free_port())
        feed = {"ACTONCE_DEMO_FEED": f"http://127.0.0.1:{self._wire.port}", "ACTONCE_DEMO_SEED": str(seed)}
        super().__init__(folder, Network.local(count, int(cuttable)), target, {**feed, **(environment or {})}, options)
        self._feed = Child("the feed", folder / "feed.log", os.environ | ISOLATED)
        self._feed_options = [f"--delay-ms={feed_delay_ms}", *(["--check-fences"] if checks_fences else [])]
        self.children.append(self._feed)

    async def launch(self) -> None:
        self.stack.callback(self._wire.close)
        self._feed.start([*ACTONCE, "feed", f"--port={self._wire.port}", *self._feed_options, "--quiet"])
        await super().launch()
        await self.until("the feed", self._feed.output)
        self.stack.push_async_exit(self._leave)

    async def _leave(self, failure: type[BaseException] | None, *_: object) -> None:
        if failure is None:
            await asyncio.gather(*(asyncio.to_thread(replica.child.stop) for replica in self.replicas))

    async def posts(self) -> list[dict[str, Any]]:
        """All that reached the feed."""
        posts: list[dict[str, Any]] = (await self._wire.ask("GET", "/posts", limit_s=ANSWER_LIMIT_S))[1]
        return posts

    async def count_fenced(self) -> int:
        """How many requests the feed has refused for their fence."""
        return len((await self._wire.ask("GET", "/fenced", limit_s=ANSWER_LIMIT_S))[1])

    async def save_posts(self) -> list[dict[str, Any]]:
        """The same, also written to `posts.jsonl` beside the logs."""
        posts = await self.posts()
        (self.folder / "posts.jsonl").write_text("".join(json.dumps(post) + "\n" for post in posts))
        return posts
