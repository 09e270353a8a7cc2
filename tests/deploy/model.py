"""An OpenAI-compatible model whose answers show the prompt, never repeat, and can be held half-way.

The API key is the name of the replica that asks.
"""

import contextlib
import itertools
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.processes import WAIT_S
from tests.starter.provider import without_time


class Model(ThreadingHTTPServer):
    def __init__(self, replicas):
        super().__init__(("127.0.0.1", 0), Completion)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        self.numbers = itertools.count(1)
        self.asked = []
        self._may_finish = {name: threading.Event() for name in replicas}
        self.release(*replicas)

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.release(*self._may_finish)
        self.shutdown()
        self.server_close()

    def hold(self):
        for event in self._may_finish.values():
            event.clear()

    def release(self, *replicas):
        for name in replicas:
            self._may_finish[name].set()

    def deltas(self, replica, messages):
        prompt, last = messages[0]["content"], messages[-1]
        last = last | {"content": without_time(last["content"])}
        self.asked.append(last["content"])
        if last["role"] == "tool":
            yield {"content": last["content"]}
        elif last["content"] == "Buy a coffee":
            function = {"name": "buy", "arguments": '{"item": "coffee"}'}
            yield {"tool_calls": [{"index": 0, "id": f"call_{next(self.numbers)}", "function": function}]}
        else:
            yield {"content": f"Answer {next(self.numbers)} begins. "}
            assert self._may_finish[replica].wait(WAIT_S)
            yield {"content": f"{prompt.partition('.')[0]}. It ends."}


class Completion(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        with contextlib.suppress(ConnectionError):
            for delta in self.server.deltas(self.headers["Authorization"].removeprefix("Bearer "), request["messages"]):
                self.wfile.write(f"data: {json.dumps({'choices': [{'index': 0, 'delta': delta}]})}\n\n".encode())
            self.wfile.write(b'data: {"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}\n\n')
            self.wfile.write(b"data: [DONE]\n\n")

    def log_message(self, *_):
        pass
