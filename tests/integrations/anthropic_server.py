"""A scripted server for the streams of Anthropic's Messages API, on the loopback interface."""

import contextlib
import json

from tests.scripted_server import ScriptedServer, data_event, event_stream


@contextlib.contextmanager
def anthropic_server(script):
    """Yields its base URL. `script(request)` returns content blocks and a stop reason; None cuts the stream."""

    def answer(request):
        asked = request.json()
        events = _events(asked, *script(asked))
        return event_stream(f"event: {event['type']}\n".encode() + data_event(event) for event in events)

    with ScriptedServer(answer, concurrent=True) as server:
        yield server.url


def _events(request, blocks, stop_reason):
    usage = {"input_tokens": 70, "output_tokens": 30}
    message = {"id": "msg_1", "type": "message", "role": "assistant", "model": request["model"], "usage": usage}
    yield {"type": "message_start", "message": message | {"content": [], "stop_reason": None}}
    for index, block in enumerate(blocks):
        if block["type"] == "text":
            start, delta = block | {"text": ""}, {"type": "text_delta", "text": block["text"]}
        else:
            start = block | {"input": {}}
            delta = {"type": "input_json_delta", "partial_json": json.dumps(block["input"])}
        yield {"type": "content_block_start", "index": index, "content_block": start}
        yield {"type": "content_block_delta", "index": index, "delta": delta}
        yield {"type": "content_block_stop", "index": index}
    if stop_reason is not None:
        yield {"type": "message_delta", "delta": {"stop_reason": stop_reason}, "usage": usage}
        yield {"type": "message_stop"}
