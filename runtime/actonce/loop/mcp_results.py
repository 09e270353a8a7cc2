"""Turns the result of an MCP tool into what a model reads. Pure."""

import json
from typing import Any

HIDDEN_FILE = "(a file that you cannot see)"
EMPTY = "(an empty result)"


def readable(result: Any) -> Any:
    """Return a result's texts and links, and the structured content that they lack. That alone is returned as data."""
    text = "\n".join(map(_text_of, result.content))
    data = result.structured_content
    if data is None:
        return text or EMPTY
    if not text and not result.is_error:
        return data
    if _is_repeated(data, result.content):
        return text or EMPTY
    written = json.dumps(data, ensure_ascii=False)
    for part in result.content:  # some servers repeat a file's base64 there, which would crowd out all else
        if encoded := getattr(part, "data", None) or getattr(getattr(part, "resource", None), "blob", None):
            written = written.replace(f'"{encoded}"', f'"{HIDDEN_FILE}"')
    return f"{text}\n{written}" if text else written


def _text_of(part: Any) -> str:
    if part.type == "resource_link":
        link = f"Link to {part.title or part.name}: {part.uri}"
        return f"{link} ({part.description})" if part.description else link
    text: str = getattr(getattr(part, "resource", part), "text", HIDDEN_FILE)
    return text


def _is_repeated(data: Any, content: list[Any]) -> bool:
    """Whether the texts hold just this data, as the protocol recommends.

    The SDKs wrap a value that is no object, as in {"result": [1, 2]}, and write a text for each item of a list.
    """
    texts = [part.text for part in content if part.type == "text"]
    values = [data]
    if isinstance(data, dict) and len(data) == 1:
        values += data.values()
    for value in values:
        if any(_says(text, value) for text in texts):
            return True
        if isinstance(value, list) and 0 < len(value) == len(texts) and all(map(_says, texts, value, strict=False)):
            return True
    return False


def _says(text: str, value: Any) -> bool:
    try:
        return bool(text == value or json.loads(text) == value)
    except ValueError, RecursionError:
        return False
