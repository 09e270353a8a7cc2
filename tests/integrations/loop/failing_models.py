"""Models that are silent, fail or break off, and a chain of models that falls back."""

import asyncio
import json

from tests.integrations.loop.providers import Refusal
from tests.marks import require

FOREVER_S = 86_400
OVERLOADED = {"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}}


def fallback(*providers, **options):
    return require("pydantic_ai.models.fallback").FallbackModel(*(each.model() for each in providers), **options)


def pausing(provider, pause_s):
    """Make the provider wait for `pause_s(number)` before each event, or before its headers for the number -1."""
    httpx = require("httpx2")

    class Events(httpx.AsyncByteStream):
        def __init__(self, text):
            self.events = text.split("\n\n")[:-1]

        async def __aiter__(self):
            for number, event in enumerate(self.events):
                await asyncio.sleep(pause_s(number))
                yield f"{event}\n\n".encode()

    async def respond(request):
        status, headers, text = provider.respond(json.loads(request.content))
        await asyncio.sleep(pause_s(-1))
        stream = Events(text) if status == 200 else httpx.ByteStream(text.encode())
        return httpx.Response(status, headers=headers, stream=stream)

    provider.http = lambda: httpx.AsyncClient(transport=httpx.MockTransport(respond), timeout=600)
    return provider


def silent(provider, seconds=FOREVER_S, *, before=-1):
    return pausing(provider, lambda number: seconds if number == before else 0)


def failing(provider, status, headers=None):
    def script(chat):
        raise Refusal("no", status, headers)

    provider.script = script
    return provider


def breaking(provider, *last):
    provider.edit = lambda events: [*events[:3], *last]
    return provider
