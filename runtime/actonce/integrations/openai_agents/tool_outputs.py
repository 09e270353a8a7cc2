"""Records a tool's output so that the model sees it unchanged, and the program gets its type back where possible."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, get_type_hints

from agents import ItemHelpers, ToolOutputFileContent, ToolOutputImage, ToolOutputText

from actonce.integrations.openai_agents.values import dump_typed, is_plain, load_typed

_PARTS = {"text": ToolOutputText, "image": ToolOutputImage, "file": ToolOutputFileContent}


def dump_output(output: Any, *, tool: Any, call: Any) -> dict[str, Any]:
    """The record of what `tool` returned for `call`."""
    with suppress(RecursionError):
        if is_plain(output):
            return {"plain": output}
    if _is_part(output):
        return {"part": output.model_dump()}
    is_sequence = isinstance(output, list | tuple) and len(output) > 0
    if is_sequence and all(_is_part(item) or (isinstance(item, dict) and "type" in item) for item in output):
        return {"parts": [dump_output(item, tool=tool, call=call) for item in output]}
    typed = dump_typed(output, _return_type(tool))
    if typed is not None:
        return {"typed": typed}
    item = ItemHelpers.tool_call_output_item(
        call, output, output_json_schema=tool.output_json_schema, output_type_adapter=tool._output_type_adapter
    )
    return {"plain": item["output"]}


def load_output(record: dict[str, Any], *, tool: Any) -> Any:
    """The inverse of `dump_output`. An object that could not be recorded is the text that the model sees of it."""
    if "part" in record:
        return _PARTS[record["part"]["type"]](**record["part"])
    if "parts" in record:
        return [load_output(item, tool=tool) for item in record["parts"]]
    if "typed" in record:
        return load_typed(record["typed"], _return_type(tool))
    return record["plain"]


def _is_part(value: object) -> bool:
    return isinstance(value, tuple(_PARTS.values()))


def _return_type(tool: Any) -> Any:
    try:
        return get_type_hints(tool.__wrapped__).get("return")
    except AttributeError, NameError, TypeError:  # not made from a function, or its annotations cannot be read
        return None
