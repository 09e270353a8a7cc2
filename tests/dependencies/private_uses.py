"""Finds uses of a dependency's private parts for `test_tidy.py`. As a command, it prints the tests of the inventory."""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

INVENTORY = "tests/dependencies/private_uses.toml"

PRIVATE = re.compile(r"_(?!actonce)[a-zA-Z]\w*|__(pydantic|pregel|private)_\w+|__struct_(defaults|encode_fields)__")
INSPECTION = {"f_locals", "cr_code", "get_referents"}
TAKE_TEXTS = {"TypeVar", "ParamSpec", "endswith", "removesuffix"}
DOTTED_NAME = re.compile(r"[\w.:]+")


def read_inventory(root: Path) -> tuple[set[str], dict[str, dict[str, list[str]]]]:
    """Return the names that need no test, and for each source file its tests with the uses that each one covers."""
    path = root / INVENTORY
    inventory = tomllib.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    return {*inventory.pop("documented", ()), *inventory.pop("ours", ())}, inventory


def uses_in(source: str) -> list[tuple[int, str]]:
    """Return the line and the text of all that looks like a private use in a module."""
    nodes = list(ast.walk(ast.parse(source)))
    libraries = set(imported_from_libraries(nodes))
    classes = [node for node in nodes if isinstance(node, ast.ClassDef)]
    own = {name for cls in classes for _, name in defined_in(cls)} | set(no_attributes(nodes))
    found = {(node.lineno, name) for node in nodes for name in names_in(node) if is_private(name) and name not in own}
    found |= {(node.lineno, text) for node in nodes for text in patches_and_error_texts(node, libraries)}
    for cls in classes:
        if any(first_name(base) in libraries for base in cls.bases):
            found |= shared_with_base(cls)
    return sorted(found)


def is_private(name: str) -> bool:
    return name in INSPECTION or PRIVATE.fullmatch(name) is not None


def first_name(node: ast.expr) -> str:
    return re.split(r"\W", ast.unparse(node))[0]


def is_on_self(node: ast.Attribute) -> bool:
    return isinstance(node.value, ast.Name) and node.value.id == "self"


def is_on_self_or_cls(node: ast.Attribute) -> bool:
    return isinstance(node.value, ast.Name) and node.value.id in ("self", "cls")


def imported_from_libraries(nodes: list[ast.AST]) -> Iterator[str]:
    for node in nodes:
        if isinstance(node, ast.Import):
            yield from ((one.asname or one.name).partition(".")[0] for one in node.names if "actonce" not in one.name)
        elif isinstance(node, ast.ImportFrom) and not node.level and not re.match("actonce|abc|typing", node.module):
            yield from (one.asname or one.name for one in node.names)


def no_attributes(nodes: list[ast.AST]) -> Iterator[str]:
    """Yield the texts that name a type variable, or are only the end of a name, such as `_ms`."""
    for node in nodes:
        parts = []
        if isinstance(node, ast.JoinedStr):
            parts = node.values
        elif isinstance(node, ast.Call) and getattr(node.func, "id", getattr(node.func, "attr", "")) in TAKE_TEXTS:
            parts = [part for argument in node.args for part in ast.walk(argument)]
        yield from (part.value for part in parts if isinstance(part, ast.Constant))


def defined_in(cls: ast.ClassDef) -> Iterator[tuple[int, str]]:
    """Yield the methods of a class, its fields, and the attributes that it sets on its instances."""
    for node in cls.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.lineno, node.name
        elif isinstance(node, ast.AnnAssign):
            yield node.lineno, node.target.id
    for node in ast.walk(cls):
        if isinstance(node, ast.Attribute) and is_on_self(node) and isinstance(node.ctx, ast.Store):
            yield node.lineno, node.attr


def names_in(node: ast.AST) -> list[str]:
    """Return the names by which this node reaches into another object or module."""
    match node:
        case ast.Attribute() if not is_on_self(node):
            return [node.attr]
        case ast.alias(name=name) | ast.ImportFrom(module=str(name)):
            return name.split(".")
        case ast.Constant(value=str(text)) if DOTTED_NAME.fullmatch(text):
            return re.split("[.:]", text)
    return []


def patches_and_error_texts(node: ast.AST, libraries: set[str]) -> Iterator[str]:
    match node:
        case ast.Assign(targets=[ast.Attribute() as target], value=value) if not is_on_self(target):
            name = ast.unparse(target)
            is_wrapped = re.match(rf"(_\w+\()+{re.escape(name)}\b", ast.unparse(value))
            if is_wrapped or first_name(target) in libraries:
                yield name
        case ast.Compare(left=ast.Constant(value=str(text)), ops=[ast.In() | ast.NotIn()], comparators=[searched]):
            if re.match(r"str\((error|cause)", ast.unparse(searched)):
                yield text


def shared_with_base(cls: ast.ClassDef) -> set[tuple[int, str]]:
    """Return the private names that a class only defines or only reads: its base class does the other half."""
    attributes = (node for node in ast.walk(cls) if isinstance(node, ast.Attribute) and is_on_self_or_cls(node))
    read = {(node.lineno, node.attr) for node in attributes if isinstance(node.ctx, ast.Load)}
    defined = set(defined_in(cls))
    own = {name for _, name in read} & {name for _, name in defined}
    return {(line, name) for line, name in read | defined if is_private(name) and name not in own}


if __name__ == "__main__":
    _, files = read_inventory(Path(__file__).parents[2])
    print(*sorted({f"tests/{test}" for tests in files.values() for test in tests}), sep="\n")
