"""Stands in for the model, behind the real client. It opens no connection."""

import json
import re
import time
import uuid

import httpx2


def next_message(messages: list[dict], tools: list[str]) -> dict:
    """Look the invoice up, pay it, tell the supplier, and report."""
    invoice = re.search(r"INV-\d+", messages[1]["content"]).group()
    results = [message["content"] for message in messages if message["role"] == "tool"]
    if not results:
        arguments = {"invoice": invoice}
    elif len(results) == 1:
        found = json.loads(results[0])
        arguments = {"invoice": invoice, "iban": found["iban"], "amount": found["amount"]}
    elif len(results) == 2:
        arguments = {"invoice": invoice, "to": json.loads(results[0])["email"], "text": "Your invoice is paid."}
    else:
        return {"role": "assistant", "content": f"{invoice} is settled."}
    function = {"name": tools[len(results)], "arguments": json.dumps(arguments)}
    call = {"id": f"call_{uuid.uuid4().hex[:24]}", "type": "function", "function": function}
    return {"role": "assistant", "content": None, "tool_calls": [call]}


def respond(request: httpx2.Request) -> httpx2.Response:
    body = json.loads(request.content)
    message = next_message(body["messages"], [tool["function"]["name"] for tool in body["tools"]])
    reason = "tool_calls" if "tool_calls" in message else "stop"
    completion = {
        "id": f"chatcmpl-{uuid.uuid4().hex}",
        "object": "chat.completion",
        "created": int(time.time()),
        "model": body["model"],
        "choices": [{"index": 0, "finish_reason": reason, "message": message}],
        "usage": {"prompt_tokens": 200, "completion_tokens": 50, "total_tokens": 250},
    }
    return httpx2.Response(200, json=completion)


http_client = httpx2.AsyncClient(transport=httpx2.MockTransport(respond))
