"""A model's server that sends exactly the pieces and errors that a test gives it."""

import json
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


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


class Provider(ThreadingHTTPServer):
    """Gives the `replies` in order, and then what `script` returns. Until it is entered, it refuses connections."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler, bind_and_activate=False)
        self.server_bind()
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        self.requests = []
        self.addressed = set()
        """The paths of the requests, with their authorization."""
        self.replies = []
        self.script = lambda messages: text("Done.")

    def __enter__(self):
        self.server_activate()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    @property
    def messages(self):
        """The messages of the latest request, without the prompt and the time."""
        return [one | {"content": without_time(one.get("content"))} for one in self.requests[-1]["messages"][1:]]


def without_time(content):
    """Remove what the loop adds to the newest message."""
    if isinstance(content, list):
        return [part for part in content if not part.get("text", "").startswith("(Sent on")]
    return content and content.partition("\n\n(Sent on")[0]


class _Handler(BaseHTTPRequestHandler):
    wbufsize = -1

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(request)
        self.server.addressed.add((self.path, self.headers["Authorization"]))
        reply = self.server.replies.pop(0) if self.server.replies else self.server.script(request["messages"])
        if isinstance(reply, Refusal):
            self._begin(reply.status, {"Content-Type": "application/json", **reply.headers})
            self.wfile.write(json.dumps({"error": {"message": reply.message, "code": reply.code}}).encode())
            return
        self._begin(200, {"Content-Type": "text/event-stream"})
        for delta in reply.deltas:
            if isinstance(delta, threading.Event):
                self.wfile.flush()
                delta.wait()
            else:
                self._send(delta if "error" in delta else {"choices": [{"index": 0, "delta": delta}]})
        if reply.finish_reason:
            self._send({"choices": [{"index": 0, "finish_reason": reply.finish_reason}]})
            self._send({"choices": [], "usage": {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}})
            self.wfile.write(b"data: [DONE]\n\n")

    def _begin(self, status, headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def _send(self, chunk):
        self.wfile.write(f"data: {json.dumps(chunk)}\n\n".encode())

    def log_message(self, *_):
        pass
