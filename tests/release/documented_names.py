"""Finds out whether a name of a release's user docs can still be used as those docs show it.

`surface.json` has the names in three parts, each name with its facts. The fact "in" is a page that shows the name, or
"reference" if only the reference has it. Each function of `FAULT_FINDERS` returns what is wrong with a name, or None.
"""

import asyncio
import contextlib
import inspect
import io
import pkgutil
import re
import tempfile
from functools import cache
from importlib.metadata import entry_points
from unittest import mock

import httpx

import actonce
from actonce.testing import Harness

STATIC_ROUTES = ("/ui", "/actonce-chat.js")
"""The OpenAPI document does not list these."""


async def handler(ctx, payload):
    return payload


OPTION_TAKERS = {
    "actonce.Agent": lambda **option: actonce.Agent("x", **option),
    "actonce.Agent.task": lambda **option: actonce.Agent("x").task("kind", **option)(handler),
    "actonce.Agent.cron": lambda **option: actonce.Agent("x").cron("0 8 * * *", **option)(handler),
    "actonce.Agent.every": lambda **option: actonce.Agent("x").every("1h", **option)(handler),
    "actonce.Agent.chat": lambda **option: actonce.Agent("x").chat("kind", **option),
    "actonce.Effect": lambda **option: actonce.Effect("name", **option),
}
"""The declarations whose options are tried with each documented value, such as `actonce.Agent(on_doubt)=pause`."""


@cache
def memory_classes():
    """No import leads to these, so a handler fetches them."""
    agent, classes = actonce.Agent("x"), {}

    @agent.task("look")
    async def look(ctx, _):
        classes["MemoryView"] = type(ctx.memory)
        for shape in ("counter", "set", "map", "list", "text"):
            classes[f"Memory{shape.title()}"] = type(getattr(ctx.memory, shape)(shape))

    with Harness(agent) as bot:
        bot.submit("look").result()
    return classes


def resolve(name):
    root, _, member = name.partition(".")
    if root == "actonce":
        return pkgutil.resolve_name(name)
    return getattr(memory_classes()[root], member) if member else memory_classes()[root]


def has_field(owner, field):
    """An attribute of instances is annotated, or set by the constructor."""
    bases = getattr(owner, "__mro__", ())
    constructors = [base.__init__.__code__ for base in bases if hasattr(base.__init__, "__code__")]
    is_annotated = any(field in inspect.get_annotations(base) for base in bases)
    return hasattr(owner, field) or is_annotated or any(field in code.co_names for code in constructors)


def parameters(name):
    return [one for one in inspect.signature(resolve(name)).parameters.values() if one.name != "self"]


def required(name):
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    return [one.name for one in parameters(name) if one.default is one.empty and one.kind not in variadic]


def parameter_fault(function, parameter, facts):
    positions = [one.name for one in parameters(function) if one.kind <= one.POSITIONAL_OR_KEYWORD]
    keywords = [one.name for one in parameters(function) if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)]
    position, is_named = facts.get("position"), facts.get("by_name", True)
    if position is not None and position >= len(positions):
        return "can no longer be passed by position"
    if is_named and parameter not in keywords:
        return "is gone"
    if is_named and position is not None and positions[position] != parameter:
        return "has another position"
    return None


def python_fault(name, facts):
    """The name is that of an object, of a field, of a parameter as in `f(x)`, or of a value as in `f(x)=y`."""
    function, parameter, value = re.fullmatch(r"([\w.]+)(?:\((\w+)\))?(?:=(.+))?", name).groups()
    if value:
        OPTION_TAKERS[function](**{parameter: value})
        return None
    if parameter:
        return parameter_fault(function, parameter, facts)
    if facts.get("is_field"):
        owner, _, field = name.rpartition(".")
        return None if has_field(resolve(owner), field) else "is gone"
    found = resolve(name)
    if "required" in facts and len(required(name)) > len(facts["required"]):
        return f"now requires {required(name)}"
    if lost := [base for base in facts.get("bases", ()) if not issubclass(found, resolve(base))]:
        return f"is no longer caught as {lost}"
    return None


@cache
def cli_main():
    return entry_points(group="console_scripts")["actonce"].load()


def cli_accepts(command, *flag):
    """With `--help`, a command parses its flags and does nothing else."""
    with (
        mock.patch("sys.argv", [*command.split(), "--help", *flag]),
        mock.patch("gc.freeze"),  # this process is not the command's own
        contextlib.redirect_stdout(io.StringIO()) as output,
        contextlib.redirect_stderr(output),
    ):
        try:
            cli_main()()
        except SystemExit as ending:
            return not ending.code and command in output.getvalue()
    return False


def cli_fault(name, facts):
    """The name is a command, which one flag may follow."""
    command, *flag = re.split(r" (?=-)", name)
    if flag and facts.get("takes_value"):
        flag = [flag[0] + "=x"] if flag[0].startswith("--") else [flag[0] + "x"]
    return None if cli_accepts(command, *flag) else "is refused"


def route_shape(method, path):
    """`GET /chat/KIND/CONVERSATION` and `GET /chat/{kind}/{key}` are both `GET /chat/*/*`."""
    return method.upper() + " " + re.sub(r"\{.*?\}|[A-Z]+", "*", path)


async def fetch_openapi(folder):
    """Return a replica's OpenAPI document, with those static routes added that it serves."""
    agent = actonce.Agent("x")
    async with (
        actonce.Replica(agent, name="a", data=folder, listen="127.0.0.1:0", new=True) as replica,
        httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False, timeout=60) as client,
    ):
        document = (await client.get("/openapi.json")).json()
        document["paths"] |= {path: {"get": {}} for path in STATIC_ROUTES if not (await client.get(path)).is_error}
        return document


@cache
def served():
    """The parameters and body fields of each route."""

    def follow(node):
        *_, section, name = node.get("$ref", "/").split("/")
        return document["components"][section][name] if name else node

    with tempfile.TemporaryDirectory() as folder:
        document = asyncio.run(fetch_openapi(folder))
    routes = {}
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            inputs = {one["name"] for one in map(follow, operation.get("parameters", ())) if one["in"] != "path"}
            for content in operation.get("requestBody", {}).get("content", {}).values():
                inputs |= set(follow(content.get("schema", {})).get("properties", ()))
            routes[route_shape(method, path)] = inputs
    return routes


def http_fault(name, facts):
    """The name is a method and a path, which one parameter or body field may follow."""
    method, path, *field = name.split()
    inputs = served().get(route_shape(method, path))
    return "is gone" if inputs is None or not inputs.issuperset(field) else None


FAULT_FINDERS = {"python": python_fault, "cli": cli_fault, "http": http_fault}
