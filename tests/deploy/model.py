"""An OpenAI-compatible model whose answers show the prompt, never repeat, and can be held half-way.

The API key is the name of the replica that asks.
"""

import itertools
import threading
from functools import partial

from tests.processes import WAIT_S
from tests.scripted_server import ScriptedServer, data_event, event_stream
from tests.starter.provider import without_time


class Model(ScriptedServer):
    def __init__(self, replicas):
        super().__init__(partial(complete, self.deltas), concurrent=True)
        self.url += "/v1"
        self.numbers = itertools.count(1)
        self.asked = []
        self._may_finish = {name: threading.Event() for name in replicas}
        self.release(*replicas)

    def close(self):
        self.release(*self._may_finish)
        super().close()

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


def complete(deltas, request):
    """Stream what `deltas(replica, messages)` yields as a chat completion."""
    replica = request.headers["Authorization"].removeprefix("Bearer ")

    def events():
        for delta in deltas(replica, request.json()["messages"]):
            yield data_event({"choices": [{"index": 0, "delta": delta}]})
        yield data_event({"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]})
        yield b"data: [DONE]\n\n"

    return event_stream(events())
