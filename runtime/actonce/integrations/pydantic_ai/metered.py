"""A model whose requests are charged to a quota."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from pydantic_ai import ModelMessage, ModelResponse, ModelSettings, RunContext
from pydantic_ai.models import Model, ModelRequestParameters, StreamedResponse
from pydantic_ai.models.wrapper import WrapperModel

from actonce.integrations.metering import Meter, counts_of_last_call


class MeteredModel(WrapperModel):
    """PydanticAI applies it inside the step of a request, so a replay spends nothing."""

    def __init__(self, wrapped: Model, quota: str) -> None:
        super().__init__(wrapped)
        self._quota = quota

    async def request(
        self,
        messages: list[ModelMessage],
        model_settings: ModelSettings | None,
        model_request_parameters: ModelRequestParameters,
    ) -> ModelResponse:
        """As in `Model`."""
        async with self._meter(messages, model_settings) as meter:
            response = await self.wrapped.request(messages, model_settings, model_request_parameters)
            meter.used(counts_of_last_call(response.usage))
        return response

    @asynccontextmanager
    async def request_stream(
        self,
        messages: list[ModelMessage],
        model_settings: ModelSettings | None,
        model_request_parameters: ModelRequestParameters,
        run_context: RunContext[Any] | None = None,
    ) -> AsyncIterator[StreamedResponse]:
        """As in `Model`."""
        async with self._meter(messages, model_settings) as meter:
            opening = self.wrapped.request_stream(messages, model_settings, model_request_parameters, run_context)
            async with opening as stream:
                yield stream
            meter.used(counts_of_last_call(stream.get().usage))

    def _meter(self, messages: list[ModelMessage], settings: ModelSettings | None) -> Meter:
        contents = (getattr(part, "content", None) for message in messages for part in message.parts)
        prompt_chars = sum(map(_chars, contents)) + len(getattr(messages[-1], "instructions", None) or "")
        return Meter(self._quota, prompt_chars=prompt_chars, max_output_tokens=(settings or {}).get("max_tokens"))


def _chars(content: object) -> int:
    """The length of the text in the content of a part. Images are left to the reported usage."""
    if isinstance(content, str):
        return len(content)
    if isinstance(content, dict):
        return sum(map(_chars, content.values()))
    return sum(map(_chars, content)) if isinstance(content, list | tuple) else 0
