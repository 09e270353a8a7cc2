"""Gets a typed answer from a model, as the arguments of a tool that runs no code. Pure."""

import inspect
import json
import re
from collections.abc import Collection, Iterator
from itertools import count
from typing import Any, NamedTuple

from pydantic import PydanticUserError, TypeAdapter, ValidationError, create_model

from actonce import ConfigError
from actonce.loop.schemas import inline_references
from actonce.loop.stream import Message

ANSWER_TOOL = "final_answer"
TRIES_MAX = 3
"""So many invalid answers end the call."""

DESCRIPTION = "Give your final answer. Call this once and alone, after all other work is done."
NO_CALL = "Give your answer by calling the tool {}."
NOT_ALONE = "This answer was not taken. Read the results of your other calls, and then call {} alone."
SEVERAL = "No answer was taken. Call {} only once."

_UNKNOWN_KEY_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")
_CAN_FORBID_EXTRAS = "extra" in inspect.signature(TypeAdapter.validate_json).parameters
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

    def __init__(self, returns: Any, tool_names: Collection[str]) -> None:
        if not _CAN_FORBID_EXTRAS:
            raise ConfigError("returns= needs Pydantic 2.12 or later: upgrade it")
        self.name = ANSWER_TOOL
        """Of the answer's tool. It gives way to the other tools, since an MCP server chooses its own names."""
        numbers = count(2)
        while self.name in tool_names:
            self.name = f"{ANSWER_TOOL}_{next(numbers)}"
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
        self.schema = schema
        self._allows_extras = any("properties" in part and part.get("additionalProperties") for part in _dicts(schema))
        function = {"name": self.name, "description": DESCRIPTION, "parameters": schema}
        self.tool: dict[str, Any] = {"type": "function", "function": function}

    def read(self, said: Message) -> Answer:
        """Return the answer in a message that calls no other tool. Raises `InvalidAnswer`."""
        calls = said.get("tool_calls") or []
        if len(calls) > 1:
            raise InvalidAnswer(SEVERAL.format(self.name))
        text = calls[0]["function"]["arguments"] if calls else self._json_in(said["content"])
        try:
            value = self._validate(text)
        except ValidationError as error:
            problems = error.json(include_url=False, include_input=False, include_context=False)
            raise self._invalid(problems) from None
        if self._is_wrapped:
            value = value.value
        return Answer(value, text)

    def _validate(self, text: str) -> Any:
        """Refuse unknown keys. Else `{"error": "..."}` would pass for an object whose fields all have defaults."""
        if not self._allows_extras:
            return self._adapter.validate_json(text, extra="forbid")
        value = self._adapter.validate_json(text)
        try:
            self._adapter.validate_json(text, extra="forbid")
        except ValidationError as error:
            # That setting also overrides the parts of the type that allow extras, so only the keys that are lost count.
            unknown = {str(problem["loc"][-1]) for problem in error.errors() if problem["type"] in _UNKNOWN_KEY_ERRORS}
            kept = self._adapter.dump_python(value, by_alias=True)
            if lost := unknown.difference(*_dicts(kept)):
                raise self._invalid(f"it has the unknown keys {sorted(lost)}") from None
        return value

    def _invalid(self, problems: str) -> InvalidAnswer:
        return InvalidAnswer(f"The answer is invalid: {problems}\n{NO_CALL.format(self.name)}")

    def _json_in(self, text: str) -> str:
        """Return a text that is all JSON. Some servers ignore `tool_choice`, and a thinking model may not be forced."""
        if block := _CODE_BLOCK.fullmatch(text):
            text = block[1].strip()
        try:
            json.loads(text)
        except ValueError:
            raise InvalidAnswer(NO_CALL.format(self.name)) from None
        return text

    def is_answer(self, call: dict[str, Any]) -> bool:
        """Whether this call gives the answer."""
        return bool(call["function"]["name"] == self.name)

    def without_tries(self, turn: list[Message]) -> list[Message]:
        """Return only a turn's calls of other tools, with their results. A later turn may lack the answer's tool."""
        kept: list[Message] = []
        for position, message in enumerate(turn):
            calls = message.get("tool_calls") or []
            results = turn[position + 1 : position + 1 + len(calls)]
            work = [(call, result) for call, result in zip(calls, results, strict=False) if not self.is_answer(call)]
            if work:
                kept.append({**message, "tool_calls": [call for call, _ in work]})
                kept.extend(result for _, result in work)
        return kept

    def as_remembered(self, turn: list[Message], answer: Answer) -> list[Message]:
        """Return a turn with its answer as a text, and without the tries."""
        return [*self.without_tries(turn), {"role": "assistant", "content": answer.text}]


def _dicts(value: object) -> Iterator[dict[Any, Any]]:
    """Yield the dicts in a value, at any depth."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list | tuple):
        for member in value:
            yield from _dicts(member)
