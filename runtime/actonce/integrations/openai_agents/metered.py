"""Charges the requests of an SDK model to a quota."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from actonce.engine.handler import adapter_api
from actonce.integrations.metering import Meter


class MeteredModel:
    """Stands in for a `Model` during one call. All that it does not meter is the model's own."""

    def __init__(self, model: Any, quota: str) -> None:
        self._model = model
        self._quota = quota

    def __getattr__(self, name: str) -> Any:
        return getattr(self._model, name)

    async def get_response(
        self, *, system_instructions: str | None, input: Any, model_settings: Any, **rest: Any
    ) -> Any:
        """As `Model.get_response`."""
        async with self._meter([system_instructions, input], model_settings) as meter:
            response = await self._model.get_response(
                system_instructions=system_instructions, input=input, model_settings=model_settings, **rest
            )
            meter.used(adapter_api.read_counts(response.usage))
        return response

    async def stream_response(
        self, system_instructions: str | None, input: Any, model_settings: Any, *args: Any, **kwargs: Any
    ) -> AsyncIterator[Any]:
        """As `Model.stream_response`."""
        if model_settings.include_usage is None:  # by default the SDK asks only OpenAI's own servers for it
            model_settings = replace(model_settings, include_usage=True)
        async with self._meter([system_instructions, input], model_settings) as meter:
            stream = self._model.stream_response(system_instructions, input, model_settings, *args, **kwargs)
            try:
                async for event in stream:
                    usage = getattr(getattr(event, "response", None), "usage", None)
                    if usage is not None:
                        meter.used(adapter_api.read_counts(usage))
                    yield event
            finally:
                if hasattr(stream, "aclose"):
                    await stream.aclose()

    def _meter(self, prompt: object, model_settings: Any) -> Meter:
        return Meter(self._quota, prompt_chars=_count_chars(prompt), max_output_tokens=model_settings.max_tokens)


def _count_chars(value: object) -> int:
    """Inline images and files are left out: their size says little about their tokens."""
    if isinstance(value, str):
        return 0 if value.startswith("data:") else len(value)
    if isinstance(value, dict):
        return sum(_count_chars(item) for name, item in value.items() if name not in ("file_data", "encrypted_content"))
    return sum(map(_count_chars, value)) if isinstance(value, list) else 0
