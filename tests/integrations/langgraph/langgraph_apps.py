"""A scripted chat model, and a turn of a graph that is crashed at each of its points."""

import contextlib
import json
import re
from collections import Counter

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, AIMessageChunk
from langchain_core.outputs import ChatGeneration, ChatGenerationChunk, ChatResult
from tests.integrations.crashes import agent_of, final_text

from actonce import TaskFailed
from actonce.testing import Harness

ACTIONS = []
USAGE = {
    "usage_metadata": {"input_tokens": 2, "output_tokens": 1, "total_tokens": 3},
    "response_metadata": {"model_name": "script"},
}


class Script(BaseChatModel):
    """Each line is a text or a list of (tool, arguments). It says the first that its prompt does not hold."""

    lines: list

    @property
    def _llm_type(self):
        return "script"

    def bind_tools(self, tools, **options):
        return self.bind(**options)

    def _next(self, messages):
        said = [(one.text, one.tool_calls) for one in messages if one.type == "ai"]
        for number, line in enumerate(self.lines):
            calls = [] if isinstance(line, str) else line
            message = AIMessage(
                "" if calls else line,
                tool_calls=[
                    {"name": name, "args": args, "id": f"{name}{number}{n}"} for n, (name, args) in enumerate(calls)
                ],
                **USAGE,
            )
            if (message.text, message.tool_calls) not in said:
                break
        return message

    def _generate(self, messages, *_, **options):
        return ChatResult(generations=[ChatGeneration(message=self._next(messages))])

    def _stream(self, messages, *_, **options):
        message = self._next(messages)
        for word in re.findall(r"\S+ ?", message.text):
            yield ChatGenerationChunk(message=AIMessageChunk(word))
        calls = [{**call, "args": json.dumps(call["args"]), "index": n} for n, call in enumerate(message.tool_calls)]
        yield ChatGenerationChunk(message=AIMessageChunk("", tool_call_chunks=calls, chunk_position="last", **USAGE))


def history(state):
    return [message.text for message in state["messages"]]


def turn(handler, *, crash_at=None, wait=None):
    """The result or error, the streamed text, the number of questions and the actions; and the turn's points."""
    ACTIONS.clear()
    with contextlib.ExitStack() as stack:
        bot = stack.enter_context(Harness(agent_of(handler)))
        if crash_at:
            bot.crash(at=crash_at)
        task = bot.submit("turn", None, key="1", conversation="ada")
        answered = 0
        while answered < len(bot.posts()):
            if wait:
                bot.skip(wait)
            task.signal(bot.posts()[answered], True)
            answered += 1
        try:
            result = task.result()
        except (TaskFailed, AssertionError) as error:  # the latter says what an open turn waits for
            result = error
        outcome = (result, final_text(task.events()), answered, sorted(ACTIONS))
        with contextlib.suppress(AssertionError):  # parallel nodes may share a step, so a point may not come
            stack.close()
    return outcome, bot.points


def crash_everywhere(handler, *, may_stop=None):
    """The outcome of an uninterrupted turn. Every other gives the same, or stops with the text `may_stop`."""
    expected, points = turn(handler)
    assert not isinstance(expected[0], Exception), expected[0]
    if expected[2]:
        assert turn(handler, wait="1d")[0] == expected
    counts = Counter(re.match(r"\w+ \w+", point)[0] for point in points)
    for kind in ("after step", "after effect", "before return"):
        for number in range(1, counts[kind] + 1):
            outcome, _ = turn(handler, crash_at=f"{kind}#{number}")
            if not (may_stop and may_stop in str(outcome[0])):
                assert outcome == expected, (kind, number, outcome, expected)
    return expected
