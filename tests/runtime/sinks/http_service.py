"""An HTTP service as the contract suite of sinks needs it."""

import asyncio
from typing import Any

import h11

from actonce.lab.demo.feed import Feed, bare


class HttpService(Feed):
    """A feed that may hang, and may refuse repeated keys, as draft-07 of the Idempotency-Key header says."""

    hangs = False
    once = False

    async def _answer(self, request: h11.Request, content: bytes) -> tuple[int, Any]:
        if self.hangs:
            await asyncio.Event().wait()
        key = next((value.decode() for name, value in request.headers if name == b"idempotency-key"), None)
        if self.once and key is not None and (known := self._first.get(bare(key))) is not None:
            return 200, {"id": known.id}
        return await super()._answer(request, content)
