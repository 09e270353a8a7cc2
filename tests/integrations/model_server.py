"""A scripted OpenAI-compatible server on the loopback interface, which counts model calls, tool calls and replies.

    def script(request):  # the JSON body of a chat completion
        return say("Done.") if request["messages"][-1]["role"] == "tool" else call_tools(("search", {"text": "tea"}))

    with ModelServer(script) as server:
        ...  # the client's base URL is server.url(); a tool calls report("search")
        assert server.counts() == {"model 1": 1, "search": 1, "model 2": 1}

A model call is named by its place in the turn: "model 2" follows one assistant message since the last user message.
"""

import asyncio
import contextlib
import http.client
import json
import os
import threading
import urllib.parse
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field

from tests.scripted_server import ScriptedServer, data_event, event_stream, json_response

WAIT_S = 120
INPUT_TOKENS = 70
OUTPUT_TOKENS = 30
"""The usage that every completion reports."""

NO_TELEMETRY = {
    "LANGSMITH_TRACING": "false",
    "LANGSMITH_TRACING_V2": "false",
    "LANGCHAIN_TRACING_V2": "false",
    "OPENAI_AGENTS_DISABLE_TRACING": "1",
    "OTEL_SDK_DISABLED": "true",
    "NO_PROXY": "127.0.0.1",
    "no_proxy": "127.0.0.1",
}


@dataclass(frozen=True, kw_only=True)
class Reply:
    text: str | None = None
    tools: tuple = ()
    status: int = 200
    headers: dict = field(default_factory=dict)


def say(text):
    return Reply(text=text)


def call_tools(*tools):
    """Each tool is (name, arguments), or (name, arguments, id of the call). By default ids are random, as a model's."""
    return Reply(tools=tools)


def refuse(status=429, retry_after_ms=1):
    return Reply(status=status, headers={"retry-after-ms": str(retry_after_ms)})


@dataclass(frozen=True, kw_only=True)
class Call:
    name: str
    caller: str
    body: object


class Hold:
    """Keeps one request open. A held stream has sent its first chunk."""

    def __init__(self):
        self._call = None
        self._arrived = threading.Event()
        self._ended = threading.Event()
        self._is_dropped = False

    def wait(self):
        """The `Call`, once it has arrived."""
        assert self._arrived.wait(WAIT_S), "the held call never came"
        return self._call

    def release(self):
        self._ended.set()

    def drop(self):
        """Close the connection without an answer."""
        self._is_dropped = True
        self._ended.set()

    def _keep(self, call):
        self._call = call
        self._arrived.set()
        self._ended.wait()
        if self._is_dropped:
            raise ConnectionAbortedError


class ModelServer:
    """Serves `/CALLER/v1/chat/completions` from the script, and counts posts to `/CALLER/calls/NAME`."""

    def __init__(self, script):
        self.script = script
        self.calls = []
        """Every request, in order of arrival."""
        self._lock = threading.Lock()
        self._holds = []
        self._waiting = defaultdict(deque)
        self._refusals = deque()
        self._http = ScriptedServer(self._answer, concurrent=True)

    def __enter__(self):
        self._http.start()
        return self

    def __exit__(self, *_):
        for hold in self._holds:
            hold.drop()
        self._http.close()

    def url(self, caller="test"):
        """The base URL for a model client."""
        return f"{self._http.url}/{caller}/v1"

    def environment(self, caller="test"):
        """Points the OpenAI client and `report` at this server, and turns telemetry off."""
        calls_url = self.url(caller).removesuffix("v1") + "calls"
        return {"OPENAI_BASE_URL": self.url(caller), "OPENAI_API_KEY": "unused", "CALLS_URL": calls_url, **NO_TELEMETRY}

    def hold(self, name):
        """Keep the next call of this name open."""
        hold = Hold()
        with self._lock:
            self._holds.append(hold)
            self._waiting[name].append(hold)
        return hold

    def refuse_next(self, count, status=429):
        """Answer that many model calls with an error, before the script is asked again."""
        self._refusals.extend([refuse(status)] * count)

    def counts(self, since=0):
        """Name -> number of calls, from `calls[since]` on."""
        return Counter(call.name for call in self.calls[since:])

    def bodies(self, name):
        return [call.body for call in self.calls if call.name == name]

    def _answer(self, request):
        _, caller, route = request.path.split("/", 2)
        if route.startswith("calls/"):
            name = urllib.parse.unquote(route.removeprefix("calls/"))
            self._arrive(Call(name=name, caller=caller, body=request.json()))()
            return json_response({})
        if route == "v1/chat/completions":
            return self._complete(caller, request.json())
        return json_response({"error": {"message": f"this server has no {route}"}}, status=404)

    def _complete(self, caller, request):
        pause = self._arrive(Call(name=f"model {place_in_turn(request)}", caller=caller, body=request))
        reply = self._reply(request)
        if reply.status == 200 and request.get("stream"):
            return event_stream(_stream(request, reply, pause))
        pause()
        if reply.status != 200:
            return json_response({"error": {"message": "refused", "type": "scripted"}}, reply.status, reply.headers)
        message = {"role": "assistant", "content": reply.text}
        if reply.tools:
            message["tool_calls"] = _tool_calls(reply)
        choice = {"index": 0, "message": message, "finish_reason": _finish_reason(reply)}
        return json_response(_envelope(request, "chat.completion") | {"choices": [choice], "usage": _usage()})

    def _arrive(self, call):
        """Returns a function that blocks while the call is held."""
        with self._lock:
            self.calls.append(call)
            hold = self._waiting[call.name].popleft() if self._waiting[call.name] else None
        return lambda: hold and hold._keep(call)

    def _reply(self, request):
        with self._lock:
            if self._refusals:
                return self._refusals.popleft()
        return self.script(request)


def report(name, body=None):
    """For a tool: have the server count this call, and perhaps hold it. Needs `ModelServer.environment`."""
    url = urllib.parse.urlsplit(os.environ["CALLS_URL"])
    with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=WAIT_S)) as connection:
        connection.request("POST", f"{url.path}/{urllib.parse.quote(name)}", body=json.dumps(body))
        connection.getresponse().read()


async def report_async(name, body=None):
    await asyncio.to_thread(report, name, body)


def place_in_turn(request):
    """1 for the first model call after a user message, 2 for the next, and so on.

    A user message right after a tool's result is no new turn: frameworks send the images of tools like that.
    """
    place = 1
    previous = None
    for message in request["messages"]:
        if message["role"] == "user" and previous != "tool":
            place = 1
        place += message["role"] == "assistant"
        if message["role"] != "system":
            previous = message["role"]
    return place


def _stream(request, reply, pause):
    envelope = _envelope(request, "chat.completion.chunk")
    words = [] if reply.text is None else reply.text.split(" ")
    deltas = [{"content": word if index == 0 else f" {word}"} for index, word in enumerate(words)]
    deltas += [{"tool_calls": [{"index": index, **call}]} for index, call in enumerate(_tool_calls(reply))]
    deltas[0]["role"] = "assistant"
    for index, delta in enumerate(deltas):
        yield data_event(envelope | {"choices": [{"index": 0, "delta": delta, "finish_reason": None}]})
        if index == 0:
            pause()
    yield data_event(envelope | {"choices": [{"index": 0, "delta": {}, "finish_reason": _finish_reason(reply)}]})
    if (request.get("stream_options") or {}).get("include_usage"):
        yield data_event(envelope | {"choices": [], "usage": _usage()})
    yield b"data: [DONE]\n\n"


def _envelope(request, kind):
    return {"id": f"chatcmpl-{os.urandom(12).hex()}", "object": kind, "created": 1, "model": request["model"]}


def _usage():
    return {
        "prompt_tokens": INPUT_TOKENS,
        "completion_tokens": OUTPUT_TOKENS,
        "total_tokens": INPUT_TOKENS + OUTPUT_TOKENS,
    }


def _finish_reason(reply):
    return "tool_calls" if reply.tools else "stop"


def _tool_calls(reply):
    return [
        {
            "id": given[0] if given else f"call_{os.urandom(12).hex()}",
            "type": "function",
            "function": {"name": name, "arguments": json.dumps(arguments)},
        }
        for name, arguments, *given in reply.tools
    ]
