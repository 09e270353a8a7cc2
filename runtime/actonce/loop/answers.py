"""Gets a typed answer from a model, as the arguments of a tool that runs no code. Pure."""

import json
import re
from typing import Any, NamedTuple

from pydantic import PydanticUserError, TypeAdapter, ValidationError, create_model

from actonce import ConfigError
from actonce.loop.schemas import inline_references
from actonce.loop.stream import Message

ANSWER_TOOL = "final_answer"
TRIES_MAX = 3
"""So many invalid answers end the call."""

DESCRIPTION = "Give your final answer. Call this once and alone, after all other work is done."
NO_CALL = f"Give your answer by calling the tool {ANSWER_TOOL}."
NOT_ALONE = f"This answer was not taken. Read the results of your other calls, and then call {ANSWER_TOOL} alone."
SEVERAL = f"No answer was taken. Call {ANSWER_TOOL} only once."

_CODE_BLOCK = re.compile(r"\s*```(?:json)?(.*)```\s*", re.DOTALL)


class InvalidAnswer(Exception):
    """The model's message holds no valid answer. The text tells the model why."""


class Answer(NamedTuple):
    """A valid answer."""

    value: Any
    text: str
    """As the model has written it, in JSON."""


class AnswerType:
    """The `returns=` of one call of `run_turn`. Raises `ConfigError` if Pydantic cannot describe that type."""

    def __init__(self, returns: Any) -> None:
        try:
            self._adapter: TypeAdapter[Any] = TypeAdapter(returns)
            schema = inline_references(self._adapter.json_schema())
            # Providers take only an object as a tool's arguments, so a list or a choice becomes the field of one.
            self._is_wrapped = "properties" not in schema
            if self._is_wrapped:
                self._adapter = TypeAdapter(create_model("Answer", value=(returns, ...)))
                schema = inline_references(self._adapter.json_schema())
        except (NameError, PydanticUserError) as error:
            raise ConfigError(f"returns={returns!r} must be a type that Pydantic can validate: {error}") from None
        function = {"name": ANSWER_TOOL, "description": DESCRIPTION, "parameters": schema}
        self.tool: dict[str, Any] = {"type": "function", "function": function}

    def read(self, said: Message) -> Answer:
        """Return the answer in a message that calls no other tool. Raises `InvalidAnswer`."""
        calls = said.get("tool_calls") or []
        if len(calls) > 1:
            raise InvalidAnswer(SEVERAL)
        text = calls[0]["function"]["arguments"] if calls else _json_in(said["content"])
        try:
            value = self._adapter.validate_json(text)
        except ValidationError as error:
            problems = error.json(include_url=False, include_input=False, include_context=False)
            raise InvalidAnswer(f"The answer is invalid: {problems}\n{NO_CALL}") from None
        if self._is_wrapped:
            value = value.value
        return Answer(value, text)


def _json_in(text: str) -> str:
    """Return a text that is all JSON. Some servers ignore `tool_choice`, and a thinking model may not be forced."""
    if block := _CODE_BLOCK.fullmatch(text):
        text = block[1].strip()
    try:
        json.loads(text)
    except ValueError:
        raise InvalidAnswer(NO_CALL) from None
    return text


def is_answer(call: dict[str, Any]) -> bool:
    """Whether this call gives the answer."""
    return bool(call["function"]["name"] == ANSWER_TOOL)


def as_remembered(turn: list[Message], answer: Answer) -> list[Message]:
    """Return a turn with its answer as a text, and without the tries. A later turn may not have the answer's tool."""
    kept: list[Message] = []
    for position, message in enumerate(turn):
        calls = message.get("tool_calls") or []
        results = turn[position + 1 : position + 1 + len(calls)]
        work = [(call, result) for call, result in zip(calls, results, strict=False) if not is_answer(call)]
        if work:
            kept.append({**message, "tool_calls": [call for call, _ in work]})
            kept.extend(result for _, result in work)
    return [*kept, {"role": "assistant", "content": answer.text}]
