"""Shows the requests of an SDK model in the dashboard, and counts their tokens."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from actonce import Context
from actonce.integrations.metering import name_of
from actonce.integrations.refusals import ProviderCall


class ObservedModel:
    """Stands in for a `Model` during one call. All else is the model's own."""

    def __init__(self, model: Any, context: Context, check_tools: Callable[[list[Any]], None]) -> None:
        self._check_tools = check_tools
        self._model = model
        self._context = context

    def __getattr__(self, name: str) -> Any:
        return getattr(self._model, name)

    async def get_response(self, *args: Any, **kwargs: Any) -> Any:
        """As `Model.get_response`."""
        with ProviderCall(), self._context.observe("model", self._shown(*args, **kwargs)) as observation:
            response = await self._model.get_response(*args, **kwargs)
            observation.returned(response, model=name_of(self._model))
        return response

    async def stream_response(self, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        """As `Model.stream_response`."""
        with ProviderCall(), ExitStack() as observing:
            observation = observing.enter_context(self._context.observe("model", self._shown(*args, **kwargs)))
            stream = self._model.stream_response(*args, **kwargs)
            try:
                async for event in stream:
                    if event.type == "response.completed":  # the SDK may not read on
                        observation.returned(event.response, model=name_of(self._model))
                        observing.close()
                    yield event
            finally:
                if hasattr(stream, "aclose"):
                    await stream.aclose()

    def _shown(
        self, system_instructions: str | None, input: Any, model_settings: Any, tools: list[Any], *_: Any, **__: Any
    ) -> Callable[[], dict[str, Any]]:
        self._check_tools(tools)
        return partial(_request, system_instructions, input, tools)


def _request(system_instructions: str | None, input: Any, tools: list[Any]) -> dict[str, Any]:
    system = [{"role": "system", "content": system_instructions}] if system_instructions else []
    items = [{"role": "user", "content": input}] if isinstance(input, str) else input
    return {"messages": [*system, *items], "tools": [tool.name for tool in tools]}
