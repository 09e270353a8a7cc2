"""Rewrites a tool's JSON schema for servers that do not follow `$ref`, such as Ollama. Pure."""

from typing import Any


def inline_references(schema: dict[str, Any]) -> dict[str, Any]:
    """Put each definition where it is used. A recursive type keeps its inner reference, and with it `$defs`."""
    definitions = {f"#/$defs/{name}": one for name, one in schema.get("$defs", {}).items()}
    needs_definitions = False

    def inline(part: Any, enclosing: tuple[str, ...]) -> Any:
        nonlocal needs_definitions
        if isinstance(part, list):
            return [inline(one, enclosing) for one in part]
        if not isinstance(part, dict):
            return part
        inlined = {name: inline(one, enclosing) for name, one in part.items()}
        if "oneOf" in part:
            inlined.pop("discriminator", None)  # a hint, which points into `$defs`
        if isinstance(target := part.get("$ref"), str):
            if isinstance(definitions.get(target), dict) and target not in enclosing:
                del inlined["$ref"]
                return inline(definitions[target], (*enclosing, target)) | inlined
            needs_definitions = True
        return inlined

    result: dict[str, Any] = inline({name: one for name, one in schema.items() if name != "$defs"}, ())
    return schema | result if needs_definitions else result
