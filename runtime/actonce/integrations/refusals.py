"""Notes that a provider has refused a request, so that the chat's next turn does not send the same history."""

from __future__ import annotations

from actonce import current_context
from actonce.engine.handler import adapter_api
from actonce.integrations.metering import WholeStreams


class ProviderCall(WholeStreams):
    """The block around an adapter's call of a model, which also notes a refusal."""

    def __exit__(self, *raised: object) -> None:
        super().__exit__(*raised)
        _, error, _ = raised
        if isinstance(error, Exception) and adapter_api.is_content_refused(error):
            note_refusal()


def note_refusal() -> None:
    """Mark the chat's turn that runs here as refused."""
    if (context := current_context()) is not None and adapter_api.is_turn(context, of_chat=True):
        adapter_api.note_call(context, "refused", {})  # `features/chats/recall.py` reads this key
