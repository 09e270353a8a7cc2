"""A model's server that sends exactly the pieces and errors that a test gives it."""

import json
import threading
from dataclasses import dataclass, field

from tests.scripted_server import ScriptedServer, data_event, event_stream, json_response


@dataclass
class Stream:
    """Without a finish reason the connection just closes. A delta with an "error" is sent as an error event.

    At a `threading.Event` among the deltas, the stream hangs until that is set.
    """

    deltas: list
    finish_reason: str | None = "stop"


@dataclass
class Refusal:
    status: int
    message: str = "refused"
    code: str | None = None
    headers: dict = field(default_factory=dict)


def text(content, **fields):
    return Stream([*([fields] if fields else []), {"content": content}])


def call(name, fields=None, /, **arguments):
    piece = {"index": 0, "id": "call_0", "function": {"name": name, "arguments": json.dumps(arguments)}}
    return Stream([fields or {}, {"tool_calls": [piece]}], "tool_calls")


class Provider(ScriptedServer):
    """Gives the `replies` in order, and then what `script` returns. Until it is entered, it refuses connections."""

    def __init__(self):
        super().__init__(self._respond, concurrent=True)
        self.url += "/v1"
        self.requests = []
        self.addressed = set()
        """The paths of the requests, with their authorization."""
        self.replies = []
        self.script = lambda messages: text("Done.")

    @property
    def messages(self):
        """The messages of the latest request, without the prompt and the time."""
        return [one | {"content": without_time(one.get("content"))} for one in self.requests[-1]["messages"][1:]]

    def _respond(self, request):
        asked = request.json()
        self.requests.append(asked)
        self.addressed.add((request.path, request.headers["Authorization"]))
        reply = self.replies.pop(0) if self.replies else self.script(asked["messages"])
        if isinstance(reply, Refusal):
            return json_response({"error": {"message": reply.message, "code": reply.code}}, reply.status, reply.headers)
        return event_stream(_pieces(reply))


def without_time(content):
    """Remove what the loop adds to the newest message."""
    if isinstance(content, list):
        return [part for part in content if not part.get("text", "").startswith("(Sent on")]
    return content and content.partition("\n\n(Sent on")[0]


def _pieces(stream):
    """Yield the events between two pauses as one piece, so that they arrive together."""
    events = []
    for delta in stream.deltas:
        if isinstance(delta, threading.Event):
            yield b"".join(events)
            events.clear()
            delta.wait()
        else:
            events.append(data_event(delta if "error" in delta else {"choices": [{"index": 0, "delta": delta}]}))
    if stream.finish_reason:
        usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
        events.append(data_event({"choices": [{"index": 0, "finish_reason": stream.finish_reason}]}))
        events.append(data_event({"choices": [], "usage": usage}))
        events.append(b"data: [DONE]\n\n")
    yield b"".join(events)
