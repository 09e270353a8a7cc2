"""An OpenAI-compatible model that does what each request asks, and can be held until a fault has struck."""

import itertools
import json
import time
from functools import partial

from tests.deploy.model import complete
from tests.scripted_server import ScriptedServer
from tests.starter.provider import without_time

REMINDER_S = 4
WORDS = 6
WORD_S = 0.1


class Model(ScriptedServer):
    def __init__(self, address):
        super().__init__(partial(complete, self.deltas), host=address, concurrent=True)
        self.url += "/v1"
        self.requests = {}
        """By their messages."""
        self._calls = itertools.count(1)

    def deltas(self, replica, messages):
        asked = next(one["content"] for one in reversed(messages) if one["role"] == "user")
        request = self.requests[without_time(asked)]
        request.replica = replica
        if messages[-1]["role"] == "user":
            request.pause_at("model")
            yield {"tool_calls": [{"index": 0, "id": f"call_{next(self._calls)}", "function": tool_call(request)}]}
            return
        yield {"content": messages[-1]["content"]}
        request.pause_at("answer")
        for number in range(WORDS):
            time.sleep(WORD_S)
            yield {"content": f" word{number}"}
        yield {"content": " Done."}


def tool_call(request):
    if request.item:
        return {"name": "buy", "arguments": json.dumps({"item": request.item})}
    return {"name": "remind", "arguments": json.dumps({"text": request.message, "in_seconds": REMINDER_S})}
