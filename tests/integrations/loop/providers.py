"""Strict mocks of four protocols, behind the providers' real SDKs. Each refuses what its provider would."""

import json
import re
from itertools import count, pairwise

from tests.marks import require

URL = "http://127.0.0.1:9"


class Refusal(Exception):
    def __init__(self, message, status=400, headers=None):
        super().__init__(message)
        self.status = status
        self.headers = headers


def need(condition, message):
    if not condition:
        raise Refusal(message)


def obey(chat):
    """Call the tool that a message such as "pay 7" names, and then repeat its result."""
    role, text = chat[-1]
    if role == "user" and (order := re.match(r"(pay|read) (\d+)", text)):
        return order[1], {"number": int(order[2])}
    return text[:40] if role == "tool" else "Noted."


class Provider:
    """`script` gets the chat as pairs of a role and a text. It returns a text, or a tool's name and arguments."""

    def __init__(self):
        self.script = obey
        self.bodies = []
        self.chat = []
        self.refused = []
        self.edit = lambda events: events
        self.ending = None
        self._numbers = count(1)

    def respond(self, body):
        """Return the status, the headers and the text of the response."""
        self.bodies.append(body)
        try:
            self.chat = list(self.read(body))
            need(all(text.strip() for role, text in self.chat if role != "tool"), "a message is empty")
            roles = [role for role, _ in self.chat]
            need(roles[0] == "user" and roles.count("call") == roles.count("tool"), "a call lacks its result")
            events = self.edit(list(self.write(self.script(self.chat), next(self._numbers))))
        except Refusal as error:
            self.refused.append(str(error))
            headers = {"content-type": "application/json", **(error.headers or {})}
            return error.status, headers, json.dumps({"error": {"code": error.status, "message": str(error)}})
        return 200, {"content-type": "text/event-stream"}, "".join(map(_as_event, events))

    def http(self):
        httpx = require("httpx2")

        def respond(request):
            status, headers, text = self.respond(json.loads(request.content))
            return httpx.Response(status, headers=headers, stream=httpx.ByteStream(text.encode()))

        return httpx.AsyncClient(transport=httpx.MockTransport(respond), timeout=600)

    def openai(self):
        return require("openai").AsyncOpenAI(base_url=URL, api_key="none", max_retries=0, http_client=self.http())

    def options(self):
        """Return the arguments of `run_turn`."""
        return {"model": self.model()}


def _as_event(event):
    name = f"event: {event['type']}\n" if "type" in event else ""
    return f"{name}data: {event if isinstance(event, str) else json.dumps(event)}\n\n"


def _text(content):
    return content if isinstance(content, str) else "\n".join(part.get("text", "(photo)") for part in content)


class Completions(Provider):
    """It has Mistral's rules for ids and fields."""

    CUT = "length"

    def model(self, **settings):
        provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=self.openai())
        return require("pydantic_ai.models.openai").OpenAIChatModel("small", provider=provider, settings=settings)

    def read(self, body):
        ids = []
        for message in body["messages"][1:]:
            need(message.keys() <= {"role", "content", "tool_calls", "tool_call_id"}, "a message has an extra field")
            need(message["role"] != "tool" or message["tool_call_id"] in ids, "a result lacks its call")
            if message.get("content") or "tool_calls" not in message:
                yield message["role"], _text(message["content"])
            for call in message.get("tool_calls", ()):
                need(call.keys() == {"id", "type", "function"}, "a call has an extra field")
                need(re.fullmatch("[a-zA-Z0-9]{9}", call["id"]) and call["id"] not in ids, "a call's id is invalid")
                ids.append(call["id"])
                yield "call", f"{call['function']['name']} {call['function']['arguments']}"

    def write(self, said, number):
        chunk = {"id": "1", "object": "chat.completion.chunk", "created": 1, "model": "small"}
        if isinstance(said, str):
            deltas = [{"content": said[:3]}, {"content": said[3:]}]
        else:
            function = {"name": said[0], "arguments": json.dumps(said[1])}
            deltas = [{"tool_calls": [{"index": 0, "id": f"{number:09}", "type": "function", "function": function}]}]
        yield from (chunk | {"choices": [{"index": 0, "delta": delta}]} for delta in deltas)
        yield chunk | {"choices": [{"index": 0, "delta": {}, "finish_reason": self.ending or "stop"}]}
        if "stream_options" in self.bodies[-1]:
            usage = {"prompt_tokens": 1000, "completion_tokens": 4000, "total_tokens": 5000}
            yield chunk | {"choices": [], "usage": usage}
        yield "[DONE]"


class Client(Completions):
    def options(self):
        return {"client": self.openai(), "model": "small"}


class Responses(Provider):
    CUT = "max_output_tokens"

    def model(self, **settings):
        provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=self.openai())
        models = require("pydantic_ai.models.openai")
        return models.OpenAIResponsesModel("gpt-6.2-sol", provider=provider, settings=settings)

    def read(self, body):
        ids = []
        for before, item in pairwise([{}, *body["input"]]):
            if item.get("type") == "function_call":
                is_own = item["call_id"].startswith("call_r") or item.get("id")
                need(not is_own or before.get("encrypted_content") == "sealed", "a call lacks its reasoning")
                need(item["call_id"] not in ids, "a call's id is repeated")
                ids.append(item["call_id"])
                yield "call", f"{item['name']} {item['arguments']}"
            elif item.get("type") == "function_call_output":
                need(item["call_id"] in ids, "a result lacks its call")
                yield "tool", _text(item["output"])
            elif item.get("type") == "reasoning":
                need(item["encrypted_content"] == "sealed", "the reasoning cannot be decrypted")
            elif item["role"] not in ("system", "developer"):
                yield item["role"], _text(item["content"])

    def write(self, said, number):
        response = {"id": f"resp_{number}", "created_at": 1, "model": "gpt-6.2-sol", "output": []}
        events = [("created", {"response": response | {"status": "in_progress"}})]
        if isinstance(said, str):
            place = {"item_id": f"msg_{number}", "output_index": 0, "content_index": 0}
            events += [("output_text.delta", place | {"delta": text}) for text in (said[:3], said[3:])]
        else:
            thought = {"type": "reasoning", "id": f"rs_{number}", "summary": [], "encrypted_content": "sealed"}
            call = {"type": "function_call", "id": f"fc_{number}", "call_id": f"call_r{number}", "name": said[0]}
            for index, item in enumerate((thought, call | {"arguments": json.dumps(said[1])})):
                events += [(f"output_item.{at}", {"output_index": index, "item": item}) for at in ("added", "done")]
        status = "incomplete" if self.ending else "completed"
        end = {"status": status, "incomplete_details": self.ending and {"reason": self.ending}}
        events.append((status, {"response": response | end | {"usage": {"input_tokens": 1000, "output_tokens": 4000}}}))
        return ({"type": f"response.{kind}", "sequence_number": n, **rest} for n, (kind, rest) in enumerate(events))


class Anthropic(Provider):
    CUT = "max_tokens"

    def model(self, **settings):
        sdk = require("anthropic").AsyncAnthropic(base_url=URL, api_key="none", max_retries=0, http_client=self.http())
        provider = require("pydantic_ai.providers.anthropic").AnthropicProvider(anthropic_client=sdk)
        models = require("pydantic_ai.models.anthropic")
        return models.AnthropicModel("claude-sonnet-4-6", provider=provider, settings=settings)

    def read(self, body):
        need("max_tokens" in body and str(body).count("cache_control") <= 4, "the settings are invalid")
        ids = []
        for message in body["messages"]:
            blocks = message["content"]
            need(blocks and all(one.get("text", "-").strip() for one in blocks), "a block is empty")
            need(all(one.get("signature", "signed") == "signed" for one in blocks), "a signature is invalid")
            if shown := [one for one in blocks if one["type"] in ("text", "image")]:
                yield message["role"], _text(shown)
            for block in blocks:
                if block["type"] == "tool_use":
                    need(re.fullmatch(r"[\w-]+", block["id"]) and block["id"] not in ids, "a call's id is invalid")
                    need("toolu" not in block["id"] or "signature" in blocks[0], "a call lacks its thinking")
                    ids.append(block["id"])
                    yield "call", f"{block['name']} {json.dumps(block['input'])}"
                elif block["type"] == "tool_result":
                    need(block["tool_use_id"] in ids, "a result lacks its call")
                    yield "tool", _text(block["content"])

    def write(self, said, number):
        message = {"id": f"msg_{number}", "type": "message", "role": "assistant", "model": "claude-sonnet-4-6"}
        usage = {"input_tokens": 1000, "output_tokens": 1}
        yield {"type": "message_start", "message": message | {"content": [], "usage": usage}}
        if isinstance(said, str):
            blocks = [({"type": "text", "text": said[:3]}, {"type": "text_delta", "text": said[3:]})]
        else:
            thought = {"type": "thinking", "thinking": "Hm.", "signature": ""}
            call = {"type": "tool_use", "id": f"toolu_{number}", "name": said[0], "input": {}}
            blocks = [
                (thought, {"type": "signature_delta", "signature": "signed"}),
                (call, {"type": "input_json_delta", "partial_json": json.dumps(said[1])}),
            ]
        for index, (block, delta) in enumerate(blocks):
            yield {"type": "content_block_start", "index": index, "content_block": block}
            yield {"type": "content_block_delta", "index": index, "delta": delta}
            yield {"type": "content_block_stop", "index": index}
        reason = self.ending or ("end_turn" if isinstance(said, str) else "tool_use")
        yield {"type": "message_delta", "delta": {"stop_reason": reason}, "usage": {"output_tokens": 4000}}
        yield {"type": "message_stop"}


class Gemini(Provider):
    CUT = "MAX_TOKENS"
    SIGNATURE = "c2lnbmVk"

    def model(self, **settings):
        require("google.genai")
        providers = require("pydantic_ai.providers.google")
        provider = providers.GoogleProvider(api_key="none", base_url=URL, http_client=self.http())
        models = require("pydantic_ai.models.google")
        return models.GoogleModel("gemini-3-flash-preview", provider=provider, settings=settings)

    def read(self, body):
        names = []
        for content in body["contents"]:
            parts = content["parts"]
            need(parts and all(part.get("text", "-") for part in parts), "a part is empty")
            if shown := [part for part in parts if part.keys() & {"text", "inlineData"}]:
                yield content["role"].replace("model", "assistant"), _text(shown)
            for part in parts:
                if call := part.get("functionCall"):
                    need(any("thoughtSignature" in one for one in parts), "a call lacks a signature")
                    need("gem" not in call["id"] or part["thoughtSignature"] == self.SIGNATURE, "a signature is lost")
                    names.append(call["name"])
                    yield "call", f"{call['name']} {json.dumps(call['args'])}"
                elif result := part.get("functionResponse"):
                    need(result["name"] == names.pop(0), "a result lacks its call")
                    yield "tool", "".join(result["response"].values())

    def write(self, said, number):
        if isinstance(said, str):
            parts = [{"text": said[:3]}, {"text": said[3:]}]
        else:
            call = {"id": f"gem-{number}", "name": said[0], "args": said[1]}
            parts = [{"functionCall": call, "thoughtSignature": self.SIGNATURE}]
        yield from ({"candidates": [{"content": {"role": "model", "parts": [part]}}]} for part in parts)
        usage = {"promptTokenCount": 1000, "candidatesTokenCount": 4000}
        yield {"candidates": [{"finishReason": self.ending or "STOP"}], "usageMetadata": usage}


PROVIDERS = [Client, Completions, Responses, Anthropic, Gemini]
