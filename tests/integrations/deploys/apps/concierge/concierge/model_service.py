"""Stands in for the model, behind the real client. It opens no connection."""

import json
import re
import time
import uuid

import httpx2


def respond(request: httpx2.Request) -> httpx2.Response:
    body = json.loads(request.content)
    room, nights, wish = re.search(r"the (.+) for (\d+) nights\W*(.*)", body["messages"][-1]["content"]).groups()
    message = {"role": "assistant", "content": json.dumps({"room": room, "nights": int(nights), "wish": wish})}
    completion = {
        "id": f"chatcmpl-{uuid.uuid4().hex}",
        "object": "chat.completion",
        "created": int(time.time()),
        "model": body["model"],
        "choices": [{"index": 0, "finish_reason": "stop", "message": message}],
        "usage": {"prompt_tokens": 60, "completion_tokens": 20, "total_tokens": 80},
    }
    return httpx2.Response(200, json=completion)


http_client = httpx2.AsyncClient(transport=httpx2.MockTransport(respond))
