"""Fits the schema of an MCP tool to what all providers accept, and checks arguments against the server's own schema."""

import copy
import json
import logging
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import unquote

from jsonschema.validators import validator_for
from referencing import Registry

from actonce.loop.names import accepted_names
from actonce.loop.schemas import inline_references

Schema = dict[str, Any]

COMBINATIONS = ("allOf", "anyOf", "oneOf")
REFUSED_AT_TOP = (*COMBINATIONS, "not", "enum", "const")
"""Anthropic and OpenAI refuse a tool whose schema has one of these at its top level."""
ODD_IN_ARGUMENT = re.compile(r"[^\w.-]", re.ASCII)
"""Anthropic refuses an argument such as `$filter` or `ids[]`."""

_HOLD_SCHEMAS = (
    *COMBINATIONS,
    *("not", "if", "then", "else", "items", "prefixItems", "additionalItems", "unevaluatedItems", "contains"),
    *("additionalProperties", "unevaluatedProperties", "propertyNames"),
)
_HOLD_SCHEMAS_BY_NAME = ("properties", "patternProperties", "dependentSchemas", "dependencies", "$defs", "definitions")
_DEPEND_ON_A_MISMATCH = {"oneOf", "not", "then", "else", "contains"}
"""Below these keywords, a skipped pattern can make valid arguments look wrong."""

log = logging.getLogger("actonce.handlers")


class ToolSchema:
    """The arguments of one tool, as its server and as a model know them."""

    def __init__(self, schema: Schema) -> None:
        self._checked = copy.deepcopy(schema)
        self._skips_patterns = _remove_foreign_patterns(self._checked)
        whole = inline_references(copy.deepcopy(self._checked))
        self.offered = _as_one_object(whole, whole, ())
        """What the model gets. It may allow more than the server does."""
        rules = {keyword: whole[keyword] for keyword in REFUSED_AT_TOP if keyword in whole}
        self.remark = f"\n\nThe arguments must also fit this JSON schema: {json.dumps(rules)}" if rules else ""
        """For the end of the tool's description."""
        renamed = _rename_odd_arguments(self.offered)
        self._own_names = {offered_name: name for name, offered_name in renamed.items()}
        for part in _parts(self.offered):
            _spell_out(part, self.offered)

    def for_server(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Give the model's arguments the names that the server knows."""
        return {self._own_names.get(name, name): value for name, value in arguments.items()}

    def objection(self, arguments: dict[str, Any]) -> str:
        """Say what is wrong with the arguments. A server may drop an unknown one, or report it with `isError`."""
        schema = self._checked
        names_all = "properties" in schema and schema.keys().isdisjoint((*COMBINATIONS, "if", "$ref"))
        closed = {"additionalProperties": False, **schema} if names_all else schema
        try:
            validator = validator_for(schema)(closed, registry=Registry())  # the default registry would fetch a `$ref`
            errors = list(validator.iter_errors(self.for_server(arguments)))
        except Exception as error:  # of the schema, such as a reference to another document
            log.warning("the schema of an MCP tool cannot be applied, so only its server checks this call: %s", error)
            return ""
        if self._skips_patterns:
            errors = [error for error in errors if _DEPEND_ON_A_MISMATCH.isdisjoint(error.absolute_schema_path)]
        return "; ".join(f"{error.json_path}: {error.message}" for error in errors)


def _parts(schema: Any) -> Iterator[Schema]:
    """Yield a schema and all schemas in it. An example, or an argument that is named like a keyword, is none."""
    if isinstance(schema, list):
        for member in schema:
            yield from _parts(member)
    elif isinstance(schema, dict):
        yield schema
        for keyword, value in list(schema.items()):
            if keyword in _HOLD_SCHEMAS:
                yield from _parts(value)
            elif keyword in _HOLD_SCHEMAS_BY_NAME and isinstance(value, dict):
                yield from _parts(list(value.values()))


def _remove_foreign_patterns(schema: Schema) -> bool:
    """Remove the patterns that Python cannot compile, and return whether there were any. OpenAI refuses them too."""
    has_removed = False
    for part in _parts(schema):
        if "pattern" in part and not _compiles(part["pattern"]):
            del part["pattern"]
            has_removed = True
        for pattern in list(part.get("patternProperties", ())):
            if not _compiles(pattern):
                del part["patternProperties"][pattern]
                part["additionalProperties"] = True  # any name might have matched
                has_removed = True
    return has_removed


def _compiles(pattern: Any) -> bool:
    try:
        re.compile(pattern)
    except re.error, TypeError, OverflowError:
        return False
    return True


def _as_one_object(schema: Any, whole: Schema, followed: tuple[str, ...]) -> Schema:
    """Return a plain object with the arguments of all alternatives. It requires those that each of them requires."""
    if not isinstance(schema, dict):
        return {"type": "object", "properties": {}}
    merged = {keyword: value for keyword, value in schema.items() if keyword not in (*REFUSED_AT_TOP, "$ref")}
    always = [_as_one_object(member, whole, followed) for member in schema.get("allOf", ())]
    if isinstance(reference := schema.get("$ref"), str) and reference not in followed:
        always.append(_as_one_object(_resolve(reference, whole), whole, (*followed, reference)))
    for keyword in ("anyOf", "oneOf"):
        alternatives = [_as_one_object(member, whole, followed) for member in schema.get(keyword, ())]
        if alternatives:
            always.append(_either(alternatives))
    properties = dict(schema.get("properties") or {})
    required = list(schema.get("required") or ())
    for member in always:
        properties |= {name: value for name, value in member["properties"].items() if name not in properties}
        required += [name for name in member.get("required", ()) if name not in required]
    merged |= {"type": "object", "properties": properties}
    if required:
        merged["required"] = required
    return merged


def _either(alternatives: list[Schema]) -> Schema:
    forms: dict[str, list[Any]] = {}
    for alternative in alternatives:
        for name, form in alternative["properties"].items():
            if form not in forms.setdefault(name, []):
                forms[name].append(form)
    properties = {name: found[0] if len(found) == 1 else {"anyOf": found} for name, found in forms.items()}
    first, *others = (alternative.get("required") or () for alternative in alternatives)
    required = [name for name in first if all(name in other for other in others)]
    return {"properties": properties, "required": required}


def _rename_odd_arguments(schema: Schema) -> dict[str, str]:
    """Return the new name of each argument that has got one."""
    renamed = accepted_names(schema["properties"], odd=ODD_IN_ARGUMENT)
    schema["properties"] = {renamed.get(name, name): value for name, value in schema["properties"].items()}
    if schema.get("required"):
        schema["required"] = [renamed.get(name, name) for name in schema["required"]]
    return renamed


def _spell_out(part: Schema, whole: Schema) -> None:
    """Write what JSON Schema implies, where a provider would refuse the part or read it otherwise."""
    if isinstance(part.get("$ref"), str) and _resolve(part["$ref"], whole) is None:
        del part["$ref"]
    if isinstance(part.get("items"), list):  # a tuple of draft 7
        part["prefixItems"] = part.pop("items")
        part.pop("additionalItems", None)
    types = part["type"] if isinstance(part.get("type"), list) else [part.get("type")]
    if "array" in types:
        part.setdefault("items", {})
    if "object" in types and part is not whole and not part.get("properties"):
        part.setdefault("additionalProperties", True)  # else PydanticAI closes it for OpenAI, and no field fits


def _resolve(reference: str, whole: Schema) -> Any:
    """Return the part that a JSON pointer names, or None if it is not in this schema."""
    document, *steps = unquote(reference).split("/")
    part: Any = whole if document == "#" else None
    for step in steps:
        if isinstance(part, list):
            part = {str(index): member for index, member in enumerate(part)}
        if not isinstance(part, dict):
            return None
        part = part.get(step.replace("~1", "/").replace("~0", "~"))
    return part
