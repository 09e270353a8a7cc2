"""The counting model server with the Responses API beside chat completions. One script serves both."""

import os

from tests.integrations import model_server
from tests.integrations.model_server import INPUT_TOKENS, OUTPUT_TOKENS, Call, ModelServer, place_in_turn
from tests.scripted_server import data_event, event_stream, json_response


class ResponsesServer(ModelServer):
    """A request to `/responses` reaches the script, and `calls`, with its input as `messages` too."""

    def _answer(self, request):
        if not request.path.endswith("/v1/responses"):
            return super()._answer(request)
        asked = request.json()
        asked["messages"] = _as_messages(asked)
        pause = self._arrive(Call(name=f"model {place_in_turn(asked)}", caller=request.path.split("/")[1], body=asked))
        reply = self._reply(asked)
        if reply.status == 200 and asked.get("stream"):
            return event_stream(_stream_response(_response(asked, reply), reply, pause))
        pause()
        body = _response(asked, reply) if reply.status == 200 else {"error": {"message": "refused"}}
        return json_response(body, reply.status, reply.headers)


def _stream_response(response, reply, pause):
    words = [] if reply.text is None else reply.text.split(" ")
    place = {"item_id": response["output"][0]["id"], "output_index": 0, "content_index": 0, "logprobs": []}
    events = [{"type": "response.created", "response": response | {"output": [], "usage": None}}]
    for index, word in enumerate(words):
        events.append({"type": "response.output_text.delta", "delta": f" {word}" if index else word, **place})
    for index, item in enumerate(response["output"]):
        events.append({"type": "response.output_item.done", "output_index": index, "item": item})
    events.append({"type": "response.completed", "response": response})
    for number, event in enumerate(events):
        yield data_event(event | {"sequence_number": number})
        if number == 1:
            pause()


def _as_messages(request):
    messages = [{"role": "system", "content": request["instructions"]}] if request.get("instructions") else []
    for item in request["input"]:
        if item.get("type") == "function_call_output":
            messages.append({"role": "tool", "content": item["output"]})
        elif item.get("type") != "function_call":
            messages.append(item)
        elif messages[-1]["role"] != "assistant":
            messages.append({"role": "assistant", "content": None})
    return messages


def _response(request, reply):
    output = []
    if reply.text is not None:
        content = [{"type": "output_text", "text": reply.text, "annotations": []}]
        output.append(
            {"type": "message", "id": _id("msg"), "role": "assistant", "status": "completed", "content": content}
        )
    output += [
        {"type": "function_call", "id": _id("fc"), "call_id": call["id"], **call["function"]}
        for call in model_server._tool_calls(reply)
    ]
    usage = {
        "input_tokens": INPUT_TOKENS,
        "output_tokens": OUTPUT_TOKENS,
        "total_tokens": INPUT_TOKENS + OUTPUT_TOKENS,
        "input_tokens_details": {"cached_tokens": 0, "cache_write_tokens": 0},
        "output_tokens_details": {"reasoning_tokens": 0},
    }
    envelope = {"id": _id("resp"), "object": "response", "created_at": 1, "model": request["model"]}
    return envelope | {"status": "completed", "output": output, "usage": usage}


def _id(prefix):
    return f"{prefix}_{os.urandom(12).hex()}"
