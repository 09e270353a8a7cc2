"""Generate the API, CLI, settings and error pages of the manual, and its list of HTTP routes, from the code.

Run `python -m tests.docs.reference` after changing a public signature, a docstring, a help text or a route.

Signatures come from the syntax tree and options from click's objects, not from `repr` or `--help`, so the pages do not
depend on the terminal, the machine or the Python version.
"""

from __future__ import annotations

import ast
import dataclasses
import functools
import importlib
import inspect
import itertools
import re
import sys
import textwrap
import types
import typing
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import click
import msgspec.json

import actonce
from actonce.channels import Channel
from actonce.cli.groups import SectionedOptions
from actonce.cli.main import commands
from actonce.core.http_protocol import MSGPACK
from actonce.features.memory.api import MemoryView
from actonce.server.http.api import TABLE
from actonce.server.http.bodies import object_schema
from actonce.server.http.responses import Error, LimitReached
from actonce.server.http.route import Route

FOLDER = Path(__file__).resolve().parents[2] / "runtime" / "docs" / "reference"
COMMAND = "python -m tests.docs.reference"
NOTICE = f"<!-- Generated from the code by `{COMMAND}`. Do not edit. -->"
END_NOTICE = "<!-- End of the generated part. -->"
WIDTH = 120

PUBLIC_MODULES = (
    "actonce",
    "actonce.rows",
    "actonce.loop",
    "actonce.channels",
    "actonce.matrix",
    "actonce.jetstream",
    "actonce.sinks.nostr",
    "actonce.sinks.contract_suite",
    "actonce.locks",
    "actonce.locks.contract_suite",
    "actonce.testing",
)
PRESETS = ("LAN", "WAN", "LAPTOP")
COMMON_SETTINGS = ("slots", "process_workers", "retention_s", "drain_s", "record_inputs")
FLAGS_OF_LIMITS = {
    "disk_reserve_bytes": "--disk-reserve",
    "open_tasks_max": "--max-open-tasks",
    "waiting_bytes_max": "--max-waiting",
    "pending_submissions_max": "--max-pending",
    "queued_turns_max": "--max-queued-turns",
    "token_messages_per_minute": "--max-token-messages",
    "token_streams_max": "--max-token-streams",
    "token_text_bytes_max": "--max-token-text",
    "token_bytes_per_day": "--max-token-bytes",
    "chat_files_bytes_max": "--max-chat-files",
    "request_memory_bytes_max": "--max-request-memory",
}
"""The settings that limits.md and cli.md already describe under their flags."""

BOT_MEMBERS = {
    "step": "Call a model or a tool, and record the result for a replay.",
    "post": "Send a message to a sink.",
    "effect": "Call a function that changes the outside world.",
    "emit": "Stream a part of the answer.",
    "conversation": "Keep the history and other memory of this conversation.",
    "memory": "Share data among all tasks.",
    "next_message": "Wait for the user's next message.",
    "wait_for": "Wait for an approval or another signal.",
    "sleep": "Wait for a time, also across restarts.",
    "schedule": "Set a reminder.",
    "spawn": "Start a child task.",
    "gather": "Wait for the results of child tasks.",
}
ADAPTER_MEMBERS = (
    "substep",
    "skippable",
    "has_step",
    "in_step",
    "in_main_flow",
    "records_inputs",
    "run_state",
    "quota_limits",
    "from_thread",
)
SINKS = ("CallableSink", "Failover", "FileSink", "HttpSink", "JetStreamSink", "MatrixSink", "NostrSink")
SHARES_METHODS_OF: dict[str, type] = {
    "Client": actonce.Replica,
    "SyncClient": actonce.Client,
    "ClientHandle": actonce.Handle,
    "SyncClientHandle": actonce.Handle,
    "SyncContext": actonce.Context,
    "Conversation": MemoryView,
    "Matrix": Channel,
    **dict.fromkeys(SINKS, actonce.Sink),
}
"""What these classes have in common with the other class is described once, under that one."""
ONLY_REFERS = re.compile(r"(As|See) `[\w.]+`(; blocks[^.]*)?\.")

VALUES = {
    "actonce.Duration": 'Type alias for seconds as a number, a `timedelta`, or text such as `"1h30m"`: see '
    "[accepted forms](forms.md#durations).",
    "actonce.Json": "Type alias for `None`, `bool`, `int`, `float`, `str`, `bytes`, and lists, tuples and string-keyed "
    "dicts of these.",
    "actonce.__version__": "The installed version, as a string.",
    "actonce.loop.Tool": "Type alias for an async function that takes `ctx`, and then the model's arguments.",
    "actonce.matrix.Message": "Type alias for a Matrix message payload, a `dict`.",
}
"""Descriptions of the exported objects that cannot carry a docstring."""

CREATED_BY_RUNTIME = {
    "Child",
    "ClientHandle",
    "SyncClientHandle",
    "Context",
    "Conversation",
    "Handle",
    "SourceContext",
    "Spend",
    "SyncContext",
    "Post",
    "Task",
}
"""Users receive these objects and never construct them, so their constructors are not public."""

SPECIAL_METHODS = {
    f"__{name}__" for name in ("aenter", "aexit", "contains", "delitem", "getitem", "iter", "len", "setitem", "str")
}
SECTION = re.compile(r"(Args|Attributes|Raises):")

Function = ast.FunctionDef | ast.AsyncFunctionDef


def pages() -> dict[str, str]:
    """Return the text of each generated page by file name."""
    return {
        "api.md": page("Python API", api_blocks()),
        "cli.md": page("Command line", cli_blocks()),
        "errors.md": page("Errors", error_blocks()),
        "http.md": part_of_page("http.md", route_blocks()),
        "settings.md": page("Settings", settings_blocks()),
    }


def page(title: str, blocks: Iterator[str]) -> str:
    return "\n\n".join([f"# {title}", NOTICE, *filter(None, blocks)]) + "\n"


def part_of_page(name: str, blocks: Iterator[str]) -> str:
    """A page that is written by hand, except between the two notices."""
    before, rest = (FOLDER / name).read_text(encoding="utf-8").split(NOTICE)
    _, after = rest.split(END_NOTICE)
    return before + "\n\n".join([NOTICE, *blocks, END_NOTICE]) + after


# Markdown


def paragraph(text: str, first: str = "", rest: str = "") -> str:
    """Wrap text. A wrapped line never starts with a character that would open a list, heading or quote."""
    joined = re.sub(r" (?=([-+*>#]|\d+\.) )", "\0", " ".join(text.split()))
    wrapped = textwrap.fill(
        joined, WIDTH, initial_indent=first, subsequent_indent=rest, break_long_words=False, break_on_hyphens=False
    )
    return wrapped.replace("\0", " ")


def bullet(text: str) -> str:
    return paragraph(text, first="- ", rest="  ")


def names_in_code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def fence(code: str, language: str = "") -> str:
    return f"```{language}\n{code}\n```"


def markdown(docstring: str | None) -> str:
    """Convert a Google-style docstring or a click help text."""
    blocks: list[str] = []
    for block in re.split(r"\n\s*\n", inspect.cleandoc(docstring or "")):
        head, _, body = block.partition("\n")
        if not block:
            continue
        if head.strip() == "\b":  # click's marker for text that keeps its line breaks
            blocks.append(fence(textwrap.dedent(body)))
        elif head.startswith(" "):
            blocks.append(fence(textwrap.dedent(block)))
        elif SECTION.fullmatch(head):
            blocks.append(head)
            blocks.append("\n".join(section_item(item) for item in re.split(r"\n(?=\S)", textwrap.dedent(body))))
        elif head.startswith("- "):
            blocks.append("\n".join(bullet(item) for item in block[2:].split("\n- ")))
        elif head.startswith("Example: actonce"):
            blocks += ["Example:", fence(" ".join(block.split()).removeprefix("Example: "))]
        else:
            blocks.append(paragraph(block))
    return "\n\n".join(blocks).replace("\n```\n\n```\n", "\n\n")


def section_item(item: str) -> str:
    return bullet(re.sub(r"^([*\w]+(?:, [*\w]+)*):", r"`\1`:", item))


# Source code


@functools.cache
def syntax_tree(module: str) -> ast.Module:
    return ast.parse(inspect.getsource(sys.modules[module]))


def definition(thing: Any) -> ast.ClassDef | Function:
    """Find a top-level class or function. Of several overloads, the last is the implementation."""
    nodes = [node for node in syntax_tree(thing.__module__).body if isinstance(node, ast.ClassDef | Function)]
    return [node for node in nodes if node.name == thing.__name__][-1]


def own_bases(cls: type) -> list[type]:
    """The class and those of its bases that Actonce defines, the class first."""
    return [base for base in cls.__mro__ if base.__module__.startswith("actonce")]


def methods(cls: type) -> dict[str, tuple[Function, str]]:
    """Return each method's definition and the module that holds it, inherited methods last."""
    found: dict[str, tuple[Function, str]] = {}
    for base in own_bases(cls):
        declared = {
            node.name: (node, base.__module__)
            for node in definition(base).body
            if isinstance(node, Function) and f"{node.name}.setter" not in map(ast.unparse, node.decorator_list)
        }
        found |= {name: method for name, method in declared.items() if name not in found}
    return found


def fields(cls: type) -> Iterator[tuple[str, ast.AnnAssign, str]]:
    """Yield the name, declaration and docstring of each public annotated attribute."""
    body = definition(cls).body
    for node, following in zip(body, [*body[1:], None], strict=True):
        if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name) and node.target.id[0] != "_":
            match following:
                case ast.Expr(value=ast.Constant(value=str(docstring))):
                    yield node.target.id, node, docstring
                case _:
                    yield node.target.id, node, ""


def attribute(node: ast.AnnAssign) -> str:
    """Format an attribute with its default, in place of the `field(...)` call that declares that."""
    declared = f"{ast.unparse(node.target)}: {ast.unparse(node.annotation)}"
    match node.value:
        case ast.Call(func=ast.Name(id="field"), keywords=keywords):
            options = {one.arg: ast.unparse(one.value) for one in keywords}
            if "default_factory" in options:
                return f"{declared} = {options['default_factory']}()"
            return f"{declared} = {options['default']}" if "default" in options else declared
    return ast.unparse(node)


def default_value(node: ast.expr, module: str) -> str:
    """Show a constant's value in place of its name, which a user cannot import."""
    if isinstance(node, ast.Name):
        value = vars(sys.modules[module]).get(node.id)
        if isinstance(value, str | int | float):
            return repr(value)
        if dataclasses.is_dataclass(value) and node.id not in actonce.__all__:
            changed = [one for one in dataclasses.fields(value) if getattr(value, one.name) != one.default]
            arguments = ", ".join(f"{one.name}={getattr(value, one.name)!r}" for one in changed)
            return f"{type(value).__name__}({arguments})"
    return ast.unparse(node)


def parameters(arguments: ast.arguments, module: str) -> list[str]:
    def show(argument: ast.arg, default: ast.expr | None) -> str:
        return ast.unparse(argument) + (f" = {default_value(default, module)}" if default else "")

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + [*arguments.defaults]
    shown = [show(argument, default) for argument, default in zip(positional, defaults, strict=True)]
    if arguments.posonlyargs:
        shown.insert(len(arguments.posonlyargs), "/")
    if arguments.vararg or arguments.kwonlyargs:
        shown.append("*" + (ast.unparse(arguments.vararg) if arguments.vararg else ""))
    shown += [show(*pair) for pair in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)]
    if arguments.kwarg:
        shown.append("**" + ast.unparse(arguments.kwarg))
    return [one for one in shown if one not in ("self", "cls")]


def signature(node: Function, module: str, class_name: str = "") -> str:
    """Format a function, a property or, given `class_name`, a constructor."""
    returns = ast.unparse(node.returns).replace("TaskHandle", "Handle") if node.returns else "Any"
    if any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list):
        return f"{node.name}: {returns}"
    keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
    if awaited := re.fullmatch(r"Coroutine\[Any, Any, (.+)\]", returns):
        keyword, returns = "async def", awaited[1]
    head = f"{class_name}(" if class_name else f"{keyword} {node.name}("
    tail = ")" if class_name else f") -> {returns}"
    shown = parameters(node.args, module)
    line = head + ", ".join(shown) + tail
    return line if len(line) <= WIDTH else "\n".join([head, *(f"    {one}," for one in shown), tail])


def exports(module_name: str) -> dict[str, Any]:
    """Return a module's `__all__`, or else the public classes that it defines."""
    module = importlib.import_module(module_name)
    classes = inspect.getmembers(module, inspect.isclass)
    defined = [name for name, cls in classes if cls.__module__ == module.__name__ and name[0] != "_"]
    return {name: getattr(module, name) for name in getattr(module, "__all__", defined)}


def is_error(thing: object) -> bool:
    return inspect.isclass(thing) and issubclass(thing, Exception)


# api.md


def api_blocks() -> Iterator[str]:
    yield "## What a bot needs"
    yield "Declare handlers on an [`Agent`](#agent). Each receives a `ctx`, and these members cover most bots:"
    rows = [f"| [`ctx.{name}`](#context{name}) | {purpose} |" for name, purpose in BOT_MEMBERS.items()]
    yield "\n".join(["| Member | Purpose |", "|---|---|", *rows])
    yield "## Index"
    yield paragraph(
        "Every public class and function, by the module to import it from. [Errors](errors.md) lists the exceptions. "
        "[Settings](settings.md) covers `Settings` and the presets `LAN`, `WAN` and `LAPTOP`. Other modules are "
        "internal and may move."
    )
    listed = {
        module: {
            name: thing
            for name, thing in exports(module).items()
            if not is_error(thing) and name not in ("Settings", *PRESETS)
        }
        for module in PUBLIC_MODULES
    }
    index = [
        bullet(f"`{module}`: " + ", ".join(f"[`{name}`](#{name.lower()})" for name in names))
        for module, names in listed.items()
    ]
    yield "\n".join(
        [*index, bullet("[The objects of `ctx.memory`](#memory-objects)"), bullet("[For adapters](#for-adapters)")]
    )
    for module, things in listed.items():
        yield f"## Module `{module}`"
        for name, thing in things.items():
            yield f"### `{name}`"
            if f"{module}.{name}" in VALUES:
                yield paragraph(VALUES[f"{module}.{name}"])
            elif inspect.isclass(thing):
                yield from class_blocks(thing, name, constructor=name not in CREATED_BY_RUNTIME)
            else:
                yield from function_blocks(thing)
    yield "## Memory objects"
    for name, cls in memory_classes().items():
        yield f"### `{name}`"
        yield f"An instance of `{cls.__name__}`."
        yield from class_blocks(cls, cls.__name__, constructor=False)
    yield "## For adapters"
    yield "These members of `ctx` serve code that connects an agent framework."
    members = methods(actonce.Context)
    yield from member_blocks("Context", [members[member] for member in ADAPTER_MEMBERS])


def memory_classes() -> dict[str, type]:
    """Follow return annotations from `Context.memory`, because these classes are not exported."""
    memory = typing.get_type_hints(vars(actonce.Context)["memory"].fget)["return"]
    found = {"ctx.memory": memory}
    for name in ("counter", "set", "map", "list", "text"):
        found[f"ctx.memory.{name}(name)"] = typing.get_type_hints(getattr(memory, name))["return"]
    return found


def function_blocks(function: Any) -> Iterator[str]:
    node = definition(function)
    assert isinstance(node, Function)
    yield fence(signature(node, function.__module__), "python")
    yield markdown(ast.get_docstring(node))


def class_blocks(cls: type, name: str, *, constructor: bool) -> Iterator[str]:
    members = methods(cls)
    yield markdown(ast.get_docstring(definition(cls)))
    if bases := [base.__name__ for base in types.get_original_bases(cls) if typing.is_typeddict(base)]:
        yield "It has the keys of " + " and ".join(f"[`{base}`](#{base.lower()})" for base in bases) + "."
    if constructor and "__init__" in members:
        node, module = members["__init__"]
        yield fence(signature(node, module, class_name=name), "python")
        yield markdown(ast.get_docstring(node))
    attributes = [
        bullet(f"`{attribute(node)}`" + (f": {docstring}" if docstring else ""))
        for base in reversed(own_bases(cls))
        for _, node, docstring in fields(base)
    ]
    if attributes:
        generated = dataclasses.is_dataclass(cls) or issubclass(cls, tuple)
        yield "Constructor arguments and attributes:" if constructor and generated else "Attributes:"
        yield "\n".join(attributes)
    public = [one for one in members if one in SPECIAL_METHODS or not one.startswith(("_", "test_"))]
    if other := SHARES_METHODS_OF.get(name):
        originals = methods(other)
        shared = [one for one in public if one in originals and repeats(members[one][0], originals[one][0])]
        anchor = "ctxmemory" if other is MemoryView else other.__name__.lower()
        blocking = ", but without `await`" if name.startswith("Sync") else ""
        if shared:
            yield paragraph(f"As in [`{other.__name__}`](#{anchor}){blocking}: {names_in_code(shared)}.")
        public = [one for one in public if one not in shared]
    if cls is actonce.Context:
        public = [one for one in dict.fromkeys([*BOT_MEMBERS, *public]) if one not in ADAPTER_MEMBERS]
    if operators := [one for one in public if one in SPECIAL_METHODS and not ast.get_docstring(members[one][0])]:
        yield paragraph(f"It supports {names_in_code(operators)}.")
    yield from member_blocks(name, [members[one] for one in public if one not in operators])


def argument_names(node: Function) -> list[str]:
    return [one.arg for one in ast.walk(node.args) if isinstance(one, ast.arg)]


def repeats(node: Function, original: Function) -> bool:
    """Whether a method has the arguments of the original, and its docstring adds nothing."""
    docstring = ast.get_docstring(node) or ""
    adds_nothing = docstring in (ast.get_docstring(original) or "") or ONLY_REFERS.fullmatch(docstring) is not None
    return adds_nothing and argument_names(node) == argument_names(original)


def member_blocks(class_name: str, members: list[tuple[Function, str]]) -> Iterator[str]:
    """List the members that one paragraph describes, and then give each of the others a section."""
    items, sections = [], []
    for node, module in members:
        code, docstring = signature(node, module), ast.get_docstring(node) or ""
        name = f"{class_name}.{node.name}"
        if "\n" in code or "\n\n" in docstring or (class_name == "Context" and node.name in BOT_MEMBERS):
            sections += [f"#### `{name}`", fence(code, "python"), markdown(docstring)]
        else:
            code = re.sub(rf"(def )?\b{node.name}\b", name, code, count=1)
            items.append(bullet(f"`{code}`" + (f": {docstring}" if docstring else "")))
    yield "\n".join(items)
    yield from sections


# errors.md


def error_blocks() -> Iterator[str]:
    modules = ("actonce.errors", *PUBLIC_MODULES)
    origins = {cls: module for module in modules for cls in exports(module).values() if is_error(cls)}
    errors = sorted(origins, key=lambda cls: cls.__name__)
    yield paragraph(
        "Subclasses are indented below their base. Import an exception from `actonce` unless another module is given. "
        "The packages `actonce_crdt` and `actonce_transports` have their own roots, `CrdtError` and `TransportError`."
    )

    def subtree(cls: type, indent: str) -> Iterator[str]:
        origin = origins[cls]
        note = "" if origin == "actonce" else f" (`{origin}`)"
        docstring = ast.get_docstring(definition(cls)) or ""
        yield paragraph(f"**`{cls.__name__}`**{note}: {docstring}", first=f"{indent}- ", rest=f"{indent}  ")
        for child in errors:
            if child.__base__ is cls:
                yield from subtree(child, indent + "  ")

    yield "\n".join(line for cls in errors if cls.__base__ not in errors for line in subtree(cls, ""))
    yield "## Constructors"
    yield "These exceptions take more than a message."
    for cls in errors:
        if "__init__" in vars(cls):
            node, module = methods(cls)["__init__"]
            yield fence(signature(node, module, class_name=cls.__name__), "python")


# settings.md


def settings_blocks() -> Iterator[str]:
    yield paragraph(
        "`actonce.Settings` holds a replica's timeouts and limits. Use the same settings on all replicas. On the "
        "command line, choose a `--preset` and adjust it with [flags](cli.md#actonce-run). In a program:"
    )
    yield fence(
        "settings = dataclasses.replace(actonce.WAN, slots=8)\n"
        'replica = actonce.Replica(agent, name="a", data="data/a", settings=settings)',
        "python",
    )
    yield "Names that end in `_s` are in seconds."
    described = {
        name: bullet(f"`{name}` (default {setting('LAN', name)}): {docstring}")
        for name, _, docstring in fields(actonce.Settings)
    }
    yield "## Common"
    yield "\n".join(described[name] for name in COMMON_SETTINGS)
    yield "## Presets"
    yield "`LAN` is the default. The presets differ only in these settings."
    rows = [["Setting", *(f"`{preset}`" for preset in PRESETS)], ["---"] * (len(PRESETS) + 1)]
    for name in described:
        values = [setting(preset, name) for preset in PRESETS]
        if len(set(values)) > 1:
            rows.append([f"`{name}`", *values])
    yield "\n".join(f"| {' | '.join(row)} |" for row in rows)
    yield "## Tuning"
    _, _, timing_rule = markdown(sys.modules[actonce.Settings.__module__].__doc__).partition("\n\n")
    yield timing_rule
    yield "\n".join(text for name, text in described.items() if name not in (*COMMON_SETTINGS, *FLAGS_OF_LIMITS))
    yield "[Limits](limits.md) describes the remaining settings under their [flags](cli.md#actonce-run):"
    yield "\n".join(
        bullet(f"`{name}` (default {setting('LAN', name)}): `{flag}`") for name, flag in FLAGS_OF_LIMITS.items()
    )


def setting(preset: str, name: str) -> str:
    value = getattr(getattr(actonce, preset), name)
    return str(value) if isinstance(value, bool) else f"{value:,.12g}"


# cli.md

CommandPath = tuple[str, ...]
CONNECTION_OPTIONS = [one for one in commands.commands["report"].params if isinstance(one, click.Option)]


def cli_blocks() -> Iterator[str]:
    yield markdown(commands.help)
    yield paragraph(
        "Every command takes `-h` or `--help`, and `actonce --version` prints the version. "
        "See also the [exit statuses](monitoring.md#exit-status)."
    )
    names = sorted(commands.commands)
    yield paragraph("Commands: " + ", ".join(f"[`{name}`](#actonce-{name})" for name in names) + ".")
    yield "## Connection options"
    yield "Commands that contact a running replica take these options."
    yield "\n".join(map(describe, CONNECTION_OPTIONS))
    homes = option_homes()
    for path, command in subcommands(commands, ("actonce",)):
        yield from command_blocks(command, path, homes)


def subcommands(group: click.Group, path: CommandPath) -> Iterator[tuple[CommandPath, click.Command]]:
    for name in sorted(group.commands):
        command = group.commands[name]
        yield (*path, name), command
        if isinstance(command, click.Group):
            yield from subcommands(command, (*path, name))


def visible_options(command: click.Command) -> list[click.Option]:
    return [one for one in command.params if isinstance(one, click.Option) and not one.hidden]


def option_homes() -> dict[str, CommandPath]:
    """Map the description of each option to the one command under which it is printed."""
    homes: dict[str, CommandPath] = {}
    preferred = [(("actonce", name), commands.commands[name]) for name in ("run", "tasks", "pause")]
    for path, command in itertools.chain(preferred, subcommands(commands, ("actonce",))):
        for option in visible_options(command):
            homes.setdefault(describe(option), path)
    return homes


def command_blocks(command: click.Command, path: CommandPath, homes: dict[str, CommandPath]) -> Iterator[str]:
    yield f"{'#' * len(path)} `{' '.join(path)}`"
    # click caches a command's help option, so it must be built with the names that the real CLI uses.
    context = click.Context(command, **commands.context_settings)
    if any(isinstance(one, click.Argument) for one in command.params):
        yield fence(" ".join([*path, *command.collect_usage_pieces(context)]))
    yield markdown(command.help)
    options = visible_options(command)
    connection = [one for one in options if describe(one) in map(describe, CONNECTION_OPTIONS)]
    by_home: dict[CommandPath, list[click.Option]] = {path: []}
    for option in options:
        if option not in connection:
            by_home.setdefault(homes[describe(option)], []).append(option)
    own = by_home.pop(path)
    references = list(option_references(by_home, connection))
    if own and isinstance(command, SectionedOptions):
        yield "The variable of `--max-open-tasks` is `ACTONCE_MAX_OPEN_TASKS`, and likewise for the other options."
        yield "\n".join(references)
        for heading, section in command.option_sections(context).items():
            yield f"{'#' * len(path)}# {heading} options"
            yield "\n".join(describe(one, implies_variable=True) for one in section if one in own)
    else:
        yield "\n".join([*map(describe, own), *references])
    # The subcommands of a group have their own examples.
    if not isinstance(command, click.Group) and command.epilog != f"Example: {' '.join(path)}":
        yield markdown(command.epilog)


def option_references(by_home: dict[CommandPath, list[click.Option]], connection: list[click.Option]) -> Iterator[str]:
    """Name the options of a command that are described elsewhere, with a link to that place."""
    for home, options in by_home.items():
        flags = names_in_code(one.opts[0] for one in options)
        yield bullet(f"{flags}: as for [`{' '.join(home[1:])}`](#{'-'.join(home)}).")
    if len(connection) == len(CONNECTION_OPTIONS):
        yield "- All [connection options](#connection-options)."
    elif connection:
        flags = names_in_code(one.opts[0] for one in connection)
        yield bullet(f"{flags}: see [connection options](#connection-options).")


def describe(option: click.Option, *, implies_variable: bool = False) -> str:
    usage = ", ".join([*option.opts, *option.secondary_opts])
    if isinstance(option.type, click.Choice) and not option.metavar:
        usage += " " + "|".join(map(str, option.type.choices))
    elif not option.is_flag:
        usage += " " + (option.metavar or option.type.name.split()[0].upper())
    notes = [option.help or ""]
    if option.required:
        notes.append("Required.")
    if isinstance(option.show_default, str):
        notes.append(f"Default: {option.show_default}.")
    elif option.show_default and isinstance(option.default, str | int | float):
        notes.append(f"Default: `{option.default}`.")
    usual_variable = "ACTONCE_" + option.opts[0].removeprefix("--").replace("-", "_").upper()
    if option.envvar and not (implies_variable and option.envvar == usual_variable):
        notes.append(f"Environment variable: `{option.envvar}`.")
    return bullet(f"`{usage}`: " + " ".join(notes))


# http.md

ANSWER_KEYS_MAX = 8
"""The keys of a larger answer are left to OpenAPI."""
LISTED_UNDER = {
    **dict.fromkeys(("Agui", "Ai_sdk", "Ai_sdk_messages", "Browser", "Completions"), "Chats"),
    "Bulk": "Tasks",
    "Cells": "Monitoring",
    "User_chats": "Users",
}
"""The subjects whose few routes join the table of another."""


def route_blocks() -> Iterator[str]:
    yield paragraph(
        "Any one of a route's scopes is enough. *Conversation* and *user* stand for an "
        "end user's [token](../operations/tokens.md#tokens-for-end-users) that opens that conversation or that user's "
        "chats. Required fields are bold. `/openapi.json` has the full schemas, for client generators and API browsers."
    )
    tables: dict[str, list[str]] = {}
    for route in TABLE.routes:
        if route.is_listed:
            tables.setdefault(LISTED_UNDER.get(route.subject, route.subject), []).append(route_row(route))
    for subject, rows in tables.items():
        yield f"### {subject}"
        yield "\n".join(["| Route | Scope | Purpose | Answer |", "|---|---|---|---|", *rows])
    users: dict[tuple[str, str], list[str]] = {}
    for route in TABLE.routes:
        for one in route.parameters:
            name = f"`{one.name}`" + (" (header)" if one.place == "header" else "")
            meaning = " ".join([one.description, *allowed_values(msgspec.json.schema(one.type))])
            users.setdefault((name, meaning), []).append(f"`{route.shown_path}`")
    rows = [f"| {name} | {', '.join(paths)} | {meaning} |" for (name, meaning), paths in users.items()]
    yield "### Parameters"
    yield "\n".join(["| Parameter | Routes | Meaning |", "|---|---|---|", *sorted(rows, key=str.lower)])


def route_row(route: Route) -> str:
    scope = names_in_code(route.scopes or ()) or "any token"
    scope += ", *conversation*" if route.reach is not None else ""
    scope += ", *user*" if route.managed_reach is not None else ""
    purpose = f"{route.summary}." + (describe_body(route) if route.body not in (None, bytes) else "")
    cells = [f"`{route.method} {route.shown_path}`", scope if route.needs_token else "no token", purpose]
    return "| " + " | ".join([*cells, describe_answers(route)]) + " |"


def describe_body(route: Route) -> str:
    schema = object_schema(route.body)
    names = [
        (f"**`{name}`**" if name in schema["required"] else f"`{name}`")
        + "".join(f" ({values[0].lower()}{values[1:-1]})" for values in allowed_values(field))
        for name, field in schema["properties"].items()
    ]
    formats = " (also msgpack)" if MSGPACK in route.body_types else ""
    others = "" if schema.get("additionalProperties", True) else ", and no other field"
    return f"<br>Body{formats}: {', '.join(names)}{others}. " + " ".join(schema.get("description", "").split())


def describe_answers(route: Route) -> str:
    """Each answer but the plain errors, with the keys of the first."""
    lines = []
    for status, answer in sorted(route.answers.items()):
        if answer.type not in (Error, LimitReached):
            formats = " Also msgpack." if MSGPACK in answer.media_types else ""
            lines.append(f"{status}: {answer.description}{formats}")
    first = next(iter(route.answers.values()), None)
    if first is not None and (typing.is_typeddict(first.type) or dataclasses.is_dataclass(first.type)):
        keys = typing.get_type_hints(first.type)
        if len(keys) <= ANSWER_KEYS_MAX:
            lines.insert(0, ", ".join(f"`{key}`" for key in keys))
    return "<br>".join(lines)


def allowed_values(schema: dict[str, Any]) -> Iterator[str]:
    if "enum" in schema:
        yield "Values: " + ", ".join(f"`{value}`" for value in schema["enum"]) + "."
    if "maximum" in schema:
        yield f"From {schema['minimum']:,} to {schema['maximum']:,}."


def main() -> None:
    for name, text in pages().items():
        (FOLDER / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
