"""The code checks itself: layers, banned imports, what may not be left behind (after TigerBeetle's `tidy.zig`).

Each rule is a function from the root of a tree to the violations in it, one line each. It runs on this repository, and
on a planted tree, to show that it can fail.
"""

import ast
import os
import re
import sys
import tomllib
from collections.abc import Callable, Iterator
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

import pytest
from tests.checkout import ROOT, headings
from tests.dependencies.private_uses import INVENTORY, defined_in, read_inventory, uses_in

SOURCE_ROOTS = ("crdt", "transports", "runtime")
SKIPPED_FOLDERS = {"__pycache__", "build", "dist"}
TEMPLATES = "runtime/actonce/cli/starter/"  # a project of its own, which nothing imports
ARCHITECTURE = "runtime/docs/internals/architecture.md"
CONTEXT = "runtime/actonce/engine/context.py"
ADAPTER_API = "actonce.engine.handler.adapter_api"
HIDDEN_SOURCE = {".ci", ".github"}
TEXT_SUFFIXES = {".py", ".md", ".toml", ".txt", ".cfg", ".ini", ".json", ".yml", ".yaml", ".sh", ""}

# These need the constructor and its defaults, or hold programs as users write them.
PLAIN_AGENTS = (
    "tests/docs/",
    "tests/release/",
    "tests/runtime/features/effects/test_on_doubt.py",
    "tests/runtime/model/test_agent.py",
    "tests/runtime/server/test_start_warnings.py",
    "tests/runtime/server/test_typing.py",
    "tests/simulation/archive/archive_agent.py",
    "tests/simulation/guards/test_whole_agent.py",
    "tests/simulation/search/agents.py",
)

# Which of our packages each package may import, beside itself.
PACKAGES = {
    "actonce_crdt": set[str](),
    "actonce_transports": set[str](),
    "actonce": {"actonce_crdt", "actonce_transports"},
}

# The runtime from the bottom up: a module may import modules of its own folder and what stands before that here (and
# never in a circle). A name stands for a module or a whole folder; `actonce` itself is runtime/actonce/__init__.py.
RUNTIME_ORDER = (
    "core",
    "errors",
    "rows",
    "client",
    "model",
    "sinks",
    "locks",
    "storage",
    "mesh",
    "guards",
    "tasks",
    "features",
    "engine",
    "facade",
    "channels",
    "matrix",
    "jetstream",
    "server",
    "actonce",
    "integrations",
    "loop",
    "sim",
    "testing",
    "pytest_plugin",
    "lab",
    "cli",
    "__main__",
)

# As RUNTIME_ORDER, for the packages in features/.
FEATURE_ORDER = (
    "replay",
    "telemetry",
    "changes",
    "attributes",
    "steps",
    "waits",
    "memory",
    "schedules",
    "effects",
    "quotas",
    "rates",
    "tokens",
    "conversations",
    "detector",
    "cells",
    "streams",
    "endings",
    "sources",
    "chats",
)

# features/legacy/ has no place of its own. Each of its modules stands where the feature stands that it serves.
LEGACY_READERS = {
    "records": "replay",
    "children": "replay",
    "posts": "replay",
    "worker_names": "replay",
    "change_rows": "changes",
    "tool_context": "changes",
    "replaced_turns": "chats",
}

# Distributions that are imported under another name.
IMPORT_NAMES = {
    "python-dotenv": "dotenv",
    "opentelemetry-api": "opentelemetry",
    "python-telegram-bot": "telegram",
    "openai-agents": "agents",
    "ag-ui-protocol": "ag_ui",
    "pydantic-ai-slim": "pydantic_ai",
}

# Benchmarks, and code as users write it. Elsewhere, each import of a clock or of threads needs an exemption.
WITHOUT_WORLD = ("runtime/actonce/lab/bench/", "runtime/examples/")
EXEMPTION = "# noqa: TID251 - "

# Folders and files whose tests sleep in virtual time.
VIRTUAL_TIME = (
    "tests/integrations/loop/failing_models.py",
    "tests/integrations/loop/test_mcp_outages.py",
    "tests/integrations/common/test_explore.py",
    "tests/integrations/alike",
    "tests/integrations/state/test_",
    "tests/integrations/langgraph/test_changes.py",
    "tests/integrations/langgraph/test_crashes.py",
    "tests/integrations/langgraph/test_store_reruns.py",
    "tests/integrations/approvals/test_partitions.py",
    "tests/simulation",
    "tests/runtime/features/changes/test_arguments.py",
    "tests/runtime/features/detector",
    "tests/runtime/features/effects/test_on_doubt.py",
    "tests/runtime/features/memory/test_kept_writes.py",
    "tests/runtime/features/memory/test_races.py",
    "tests/runtime/features/memory/test_text_rewrites.py",
    "tests/runtime/testing",
    "tests/starter/test_limit.py",
)

# Folders whose faults last in real time, and that look again and again whether something has come.
REAL_FAULTS = ("tests/lab", "tests/matrix")

# Files that can only poll: they see replicas of any version from outside, through HTTP or public methods.
BLACK_BOX = (
    "tests/release/rig.py",
    "tests/release/record.py",
    "tests/release/programs/runner.py",
    "tests/release/test_settled.py",
)

# Agents that must stay as they were when a release stored their data.
RELEASED_AGENTS = ("tests/release/release-",)

# Who may write a request handler. The services of doubts/ share their faults with a mail server and a database.
OWN_HTTP_HANDLERS = ("tests/scripted_server.py", "tests/integrations/doubts/services.py")

# Who may read `ledger.tasks.resident`, which lacks dormant and archived tasks. Paths are below runtime/actonce/.
RESIDENT_READERS = (
    # Scheduling, and its indexes.
    "tasks/",
    "engine/census.py",
    "engine/dry_run/runs.py",
    "engine/engine.py",
    "features/memory/merges.py",
    "features/schedules/due.py",
    "features/schedules/occurrences.py",
    # Reacts to new entries, and each of those loads its task.
    "features/waits/unread.py",
    # Guards: of tasks, of permits (a reclaim never leaves RAM), and against founding a second mesh.
    "guards/",
    "features/quotas/leases.py",
    "mesh/bootstrap.py",
    # Compaction, and what checks and measures it.
    "mesh/compaction.py",
    "sim/",
    "lab/",
)

# Who may name a release before 0.9.0, or a mesh version below 7: the readers of old data, and of old digests.
OLD_DATA_READERS = (
    "runtime/actonce/storage/migrations/",
    "runtime/actonce/features/legacy/",
    "runtime/actonce/features/replay/identity.py",
    "runtime/actonce/core/handler_source.py",
)

Rule = Callable[[Path], Iterator[str]]


def files(root: Path) -> Iterator[Path]:
    for folder, below, names in os.walk(root):
        # Not even looked into: other tests make and delete files there.
        below[:] = sorted(
            name for name in below if name not in SKIPPED_FOLDERS and (name[0] != "." or name in HIDDEN_SOURCE)
        )
        for name in sorted(names):
            path = Path(folder, name)
            if path.suffix in TEXT_SUFFIXES and (path.suffix or path.parent.name == ".ci") and path.is_file():
                yield path


def modules(root: Path, folders: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    for path in files(root):
        name = path.relative_to(root).as_posix()
        is_ours = name.startswith(tuple(f"{folder}/" for folder in folders)) and not name.startswith(TEMPLATES)
        if path.suffix == ".py" and is_ours:
            yield name, path.read_text(encoding="utf-8")


def dotted(name: str) -> str:
    """`runtime/actonce/server/engine_thread.py` -> `actonce.server.engine_thread`."""
    parts = name.removesuffix(".py").split("/")[1:]
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@cache
def imports(name: str, source: str) -> tuple[tuple[int, str], ...]:
    """Seven rules ask for them, and parsing takes most of their time."""
    return tuple(parse_imports(name, source))


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements at any depth. `ast.walk` would also visit every expression."""
    for field in ("body", "handlers", "cases", "orelse", "finalbody"):
        for child in getattr(node, field, ()):
            yield child
            yield from statements(child)


def parse_imports(name: str, source: str) -> Iterator[tuple[int, str]]:
    """(line, dotted name) of all that is imported, wherever it stands in the file; `from a import b` gives `a.b`."""
    package = dotted(name) if name.endswith("__init__.py") else dotted(name).rpartition(".")[0]
    for node in statements(ast.parse(source, filename=name)):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.split(".")[: len(package.split(".")) - node.level + 1]
                base = ".".join([*above, base] if base else above)
            yield from ((node.lineno, f"{base}.{alias.name}") for alias in node.names)


def layers(root: Path) -> Iterator[str]:
    for name, source in modules(root, SOURCE_ROOTS):
        own = name.split("/")[1]
        if own not in PACKAGES:  # the examples may import what a user may
            continue
        for line, imported in imports(name, source):
            package = imported.partition(".")[0]
            if package in PACKAGES and package != own and package not in PACKAGES[own]:
                yield f"{name}:{line}: {own} may not import {package}"


def runtime_graph(root: Path) -> dict[str, dict[str, int]]:
    """Module -> the runtime modules that it imports -> the line. A submodule wins over a name in its package."""
    sources = {dotted(name): (name, source) for name, source in modules(root, ("runtime/actonce",))}
    graph: dict[str, dict[str, int]] = {module: {} for module in sources}
    for module, (name, source) in sources.items():
        for line, imported in imports(name, source):
            if imported.partition(".")[0] != "actonce":
                continue
            target = imported
            while target not in sources and "." in target:
                target = target.rpartition(".")[0]
            if target in sources and target != module:
                graph[module].setdefault(target, line)
    return graph


def row(module: str) -> int:
    part = module.split(".")[1] if "." in module else module
    return RUNTIME_ORDER.index(part) if part in RUNTIME_ORDER else -1


def runtime_order(root: Path) -> Iterator[str]:
    for module, targets in runtime_graph(root).items():
        if row(module) < 0:
            yield f"{module} is not in RUNTIME_ORDER (tests/test_tidy.py): say where it stands"
            continue
        for target, line in targets.items():
            if row(target) > row(module):
                yield f"{module}:{line}: imports {target}, which stands after it"


def architecture_table(root: Path) -> Iterator[str]:
    page = root / ARCHITECTURE
    listed = re.findall(r"^\| `(\w+)/` \|", text_of(page), re.MULTILINE) if page.exists() else []
    packages = [name for name in RUNTIME_ORDER if (root / "runtime/actonce" / name / "__init__.py").exists()]
    if listed != packages:
        yield f"{ARCHITECTURE}: its table lists {listed}, but RUNTIME_ORDER has {packages}"


def feature_of(module: str) -> str | None:
    """`actonce.features.replay.memory.reads` -> `replay`. A reader of old records counts for the feature it serves."""
    parts = module.split(".")
    if parts[1:3] == ["features", "legacy"]:
        return LEGACY_READERS.get(parts[3], "legacy") if len(parts) > 3 else FEATURE_ORDER[0]
    return parts[2] if parts[1:2] == ["features"] and len(parts) > 2 else None


def feature_order(root: Path) -> Iterator[str]:
    for module, targets in runtime_graph(root).items():
        feature = feature_of(module)
        if feature is None:
            continue
        if feature not in FEATURE_ORDER:
            order = "LEGACY_READERS" if feature == "legacy" else "FEATURE_ORDER"
            yield f"{module} is not in {order} (tests/test_tidy.py): say where it stands"
            continue
        later = FEATURE_ORDER[FEATURE_ORDER.index(feature) + 1 :]
        for target, line in targets.items():
            if feature_of(target) in later:
                yield f"{module}:{line}: imports {target}, which stands after it"


def runtime_cycles(root: Path) -> Iterator[str]:
    graph = runtime_graph(root)
    done: set[str] = set()

    def visit(module: str, path: tuple[str, ...]) -> Iterator[str]:
        if module in path:
            yield "circle: " + " -> ".join([*path[path.index(module) :], module])
        elif module not in done:
            for target in graph[module]:
                yield from visit(target, (*path, module))
            done.add(module)

    for module in graph:
        yield from visit(module, ())


def banned_imports(root: Path) -> Iterator[str]:
    """Ruff would also accept an exemption without a reason, or one for a whole module."""
    lint = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["ruff"]["lint"]
    banned = tuple(lint["flake8-tidy-imports"]["banned-api"])
    for name, source in modules(root, SOURCE_ROOTS):
        if name.startswith(WITHOUT_WORLD):
            continue
        lines = source.split("\n")
        for line, imported in imports(name, source):
            is_banned = any(imported == api or imported.startswith(f"{api}.") for api in banned)
            if is_banned and EXEMPTION not in lines[line - 1]:
                yield f"{name}:{line}: imports {imported}; use the World, or add `{EXEMPTION}reason`"


def reaching_through_engine(root: Path) -> Iterator[str]:
    """The server and the CLI use `Queries` and `Commands`. Of the engine itself they may only call the life cycle."""
    life_cycle = {"start", "when_settled", "drain", "stop"}
    for name, source in modules(root, ("runtime/actonce/server", "runtime/actonce/cli")):
        if "engine" not in source:
            continue
        for node in ast.walk(ast.parse(source, filename=name)):
            if not isinstance(node, ast.Attribute) or node.attr in life_cycle:
                continue
            if ast.unparse(node.value).rpartition(".")[2] in ("engine", "_engine"):
                yield f"{name}:{node.lineno}: reaches for {ast.unparse(node)}; add it to Queries or Commands"


def private_members_of_contexts(root: Path) -> set[str]:
    """The private methods, class attributes and instance attributes that `Context` or `SyncContext` defines."""
    names = set[str]()
    for cls in ast.parse(text_of(root / CONTEXT)).body:
        if isinstance(cls, ast.ClassDef) and cls.name in ("Context", "SyncContext"):
            names.update(name for _, name in defined_in(cls))
            assignments = [node for node in cls.body if isinstance(node, ast.Assign)]
            names.update(ast.unparse(target) for node in assignments for target in node.targets)
    return {name for name in names if name.startswith("_") and not name.endswith("__")}


def member_of_another_object(node: ast.AST) -> str | None:
    """The name in `owner.name` or `getattr(owner, "name")`, unless the owner is `self`."""
    match node:
        case ast.Attribute(value=owner, attr=name):
            pass
        case ast.Call(func=ast.Name("getattr" | "hasattr" | "setattr"), args=[owner, ast.Constant(str(name)), *_]):
            pass
        case _:
            return None
    return None if ast.unparse(owner) == "self" else name


def reaching_into_context(root: Path) -> Iterator[str]:
    """Adapters, the agent loop and channels use `adapter_api`. Any variable may hold a context, so only names count."""
    private = private_members_of_contexts(root)
    users = ("runtime/actonce/integrations", "runtime/actonce/loop", "runtime/actonce/channels")
    for name, source in modules(root, users):
        for node in ast.walk(ast.parse(source, filename=name)):
            member = member_of_another_object(node)
            if member in private:
                yield f"{name}:{node.lineno}: uses {member}, a private member of a context; add it to {ADAPTER_API}"


def resident_tasks(root: Path) -> Iterator[str]:
    """Outside storage the table of tasks in RAM has one name, and few readers."""
    for name, source in modules(root, ("runtime/actonce",)):
        short = name.removeprefix("runtime/actonce/")
        if short.startswith("storage/") or ".tasks" not in source:
            continue
        nodes = list(ast.walk(ast.parse(source, filename=name)))
        copies = (node for node in nodes if isinstance(node, ast.Assign) and isinstance(node.value, ast.Attribute))
        aliases = {(ast.unparse(node.targets[0]), ast.unparse(node.value)) for node in copies}
        for node in nodes:
            if not isinstance(node, ast.Attribute) or node.attr not in ("tasks", "resident"):
                continue
            owner = ast.unparse(node.value)
            for meaning in (owner, *(value for alias, value in aliases if alias == owner)):
                path = f"{meaning}.{node.attr}"
                is_forbidden = path.endswith("tasks.resident") and not short.startswith(RESIDENT_READERS)
                if is_forbidden or path.endswith("ledger.state.tasks"):
                    yield f"{name}:{node.lineno}: {path} lacks dormant and archived tasks; ask ledger.tasks"


def undeclared(root: Path) -> Iterator[str]:
    """What is there only because another package needs it may be another version any day."""
    pyproject = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))
    optional = [*pyproject["project"]["optional-dependencies"].values(), *pyproject["dependency-groups"].values()]
    needed = [*pyproject["project"]["dependencies"], *(one for requirements in optional for one in requirements)]
    declared = {re.split(r"[^\w-]", one)[0].removesuffix("-py") for one in needed}
    declared = {IMPORT_NAMES.get(one, one.replace("-", "_")) for one in declared}
    known = {*PACKAGES, *sys.stdlib_module_names, *declared}
    known.add("app")  # the project of `init --web`, into which the files of examples/integrations/web_app are copied
    for name, source in modules(root, SOURCE_ROOTS):
        for line, imported in imports(name, source):
            if imported.partition(".")[0] not in known:
                yield f"{name}:{line}: imports {imported}, which pyproject.toml does not ask for"


def private_uses(root: Path) -> Iterator[str]:
    """Each use of a dependency's private parts is listed, with a test that fails when it stops working."""
    harmless, inventory = read_inventory(root)
    for name, source in modules(root, SOURCE_ROOTS):
        listed = harmless.union(*inventory.get(name, {}).values())
        for line, use in uses_in(source):
            if use not in listed:
                yield f"{name}:{line}: relies on {use!r}; use public API, or list it with its test in {INVENTORY}"
    for name, tests in inventory.items():
        for test, uses in tests.items():
            file, _, function = test.partition("::")
            if f"def {function}(" not in text_of(root / "tests" / file):
                yield f"{INVENTORY}: there is no test {test}"
            yield from (f"{INVENTORY}: {name} no longer has {use!r}" for use in uses if use not in text_of(root / name))


def text_of(path: Path) -> str:
    return path.read_text(encoding="utf-8") if path.is_file() else ""


def sleeping_tests(root: Path) -> Iterator[str]:
    """`sleep(0)` is a yield, not a wait."""
    clocks = {"time", "asyncio", "anyio", "trio"}
    for name, source in modules(root, ("tests",)):
        if name.startswith(VIRTUAL_TIME + REAL_FAULTS + BLACK_BOX + RELEASED_AGENTS) or "sleep" not in source:
            continue
        for line, imported in imports(name, source):
            if imported.partition(".")[0] in clocks and imported.endswith(".sleep"):
                yield f"{name}:{line}: import the module, not its sleep"
        for node in ast.walk(ast.parse(source, filename=name)):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "sleep"):
                continue
            yields = [ast.unparse(argument) for argument in node.args] == ["0"]
            if isinstance(node.func.value, ast.Name) and node.func.value.id in clocks and not yields:
                yield f"{name}:{node.lineno}: sleeps on real time; wait for an event, with a timeout"


def imported_tests(root: Path) -> Iterator[str]:
    """What several test files share belongs in a module without tests."""
    for name, source in modules(root, ("tests",)):
        if "test_" not in source.replace("def test_", ""):
            continue
        for line, imported in imports(name, source):
            if any(part.startswith("test_") for part in imported.split(".")):
                yield f"{name}:{line}: imports {imported}; move it out of the test module"


def own_http_servers(root: Path) -> Iterator[str]:
    for name, source in modules(root, ("tests",)):
        if name in OWN_HTTP_HANDLERS or "BaseHTTPRequestHandler" not in source:
            continue
        for line, imported in imports(name, source):
            if imported.startswith("http.server"):
                yield f"{name}:{line}: use `ScriptedServer` of tests/scripted_server.py"


def agents_without_the_factory(root: Path) -> Iterator[str]:
    """Tests and simulations make their agents with `new_agent`. Other modules may stand for a user's own files."""
    for name, source in modules(root, ("tests",)):
        is_test = "/test_" in name or name.startswith("tests/simulation/")
        if not is_test or name.startswith(PLAIN_AGENTS) or "Agent(" not in source:
            continue
        constructors = {"actonce.Agent"}
        if any(fnmatch(imported, "actonce*.Agent") for _, imported in imports(name, source)):
            constructors.add("Agent")
        for node in ast.walk(ast.parse(source, filename=name)):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in constructors:
                yield f"{name}:{node.lineno}: make the agent with `new_agent` of tests/agents.py"


def left_behind(root: Path) -> Iterator[str]:
    rules = {
        "a path of one machine": re.compile(r"/(?<![.\w]/)(home|root|tmp|work)/[a-z]"),
        "work left open": re.compile(r"\b(TO" r"DO|FIX" r"ME|X" r"XX|HA" r"CK)\b"),
        "an index host": re.compile(r"py" r"pi\.org/simple|files\.python" r"hosted|--(extra-)?index-" r"url"),
    }
    for path in files(root):
        text = path.read_text(encoding="utf-8")
        broken = {what: pattern for what, pattern in rules.items() if pattern.search(text)}
        for number, line in enumerate(text.splitlines(), 1):
            for what, pattern in broken.items():
                if pattern.search(line):
                    yield f"{path.relative_to(root).as_posix()}:{number}: {what}: {line.strip()[:80]}"


def old_releases(root: Path) -> Iterator[str]:
    """Only the last release runs beside this one. Code that names an earlier one is probably kept for its sake."""
    pattern = re.compile(r"(?<![\d.])0\.[1-8]\.0(?!\.?\d)|\b(mesh|below|from|at)\s+version\s+[1-6]\b", re.IGNORECASE)
    for name, source in modules(root, SOURCE_ROOTS):
        if not name.startswith(OLD_DATA_READERS):
            for found in pattern.finditer(source):
                number = source.count("\n", 0, found.start()) + 1
                yield f"{name}:{number}: names {found[0]}; describe the data, or move its reader"


def dead_links(root: Path) -> Iterator[str]:
    """What a page of ours links to is there, and so is the heading."""
    for path in files(root):
        if path.suffix != ".md":
            continue
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            for target, heading in re.findall(r"\]\((?!\w+:)([^)#]*)(?:#([^)]*))?\)", line):
                there = path.parent / target if target else path
                if not there.exists() or (heading and heading not in headings(there)):
                    name = path.relative_to(root).as_posix()
                    yield f"{name}:{number}: links to {target}{heading and '#' + heading}, which is not there"


RULES: tuple[Rule, ...] = (
    layers,
    runtime_order,
    architecture_table,
    feature_order,
    runtime_cycles,
    banned_imports,
    reaching_through_engine,
    reaching_into_context,
    resident_tasks,
    undeclared,
    private_uses,
    sleeping_tests,
    imported_tests,
    own_http_servers,
    agents_without_the_factory,
    left_behind,
    old_releases,
    dead_links,
)


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_this_repository(rule: Rule) -> None:
    assert list(rule(ROOT)) == []


@pytest.mark.slow
def test_this_repository_is_read() -> None:
    """An empty list of violations would also come from a tree in which nothing was found."""
    assert "actonce.core.errors" in runtime_graph(ROOT)
    assert ROOT / ".ci" / "run" in set(files(ROOT))
    assert {"_async", "_backend", "_block", "_numbering"} <= private_members_of_contexts(ROOT)


TO_DO = "TO" + "DO"
LISTED = {
    "crdt/a.py": "loop._ready",
    "tests/test_a.py": "def test_b(): ...",
    INVENTORY: '["crdt/a.py"]\n"test_a.py::test_b" = ["_ready"]',
}
TWO_PACKAGES = {"runtime/actonce/core/__init__.py": "", "runtime/actonce/cli/__init__.py": ""}
SUBCLASS = "from nats import Client\nclass A(Client):\n    "
CONTEXTS = {CONTEXT: "class Context:\n    def _block(self): self._run = 1\nclass SyncContext:\n    _ask = print"}
PLANTED: tuple[tuple[Rule, dict[str, str], str], ...] = (
    (layers, {"crdt/actonce_crdt/a.py": "from actonce_transports import x"}, "may not import actonce_transports"),
    (layers, {"transports/actonce_transports/a.py": "def f():\n    import actonce.b"}, "a.py:2: "),
    (runtime_order, {"runtime/actonce/unheard.py": ""}, "unheard is not in RUNTIME_ORDER"),
    (
        runtime_order,
        {"runtime/actonce/core.py": "from .server import engine_thread", "runtime/actonce/server/engine_thread.py": ""},
        "actonce.core:1: imports actonce.server.engine_thread",
    ),
    (
        runtime_order,
        {"runtime/actonce/engine/a.py": "from ..facade import queries", "runtime/actonce/facade/queries.py": ""},
        "actonce.engine.a:1: imports actonce.facade.queries",
    ),
    (
        runtime_order,
        {"runtime/actonce/testing/a.py": "from ..lab import mesh", "runtime/actonce/lab/mesh.py": ""},
        "actonce.testing.a:1: imports actonce.lab.mesh",
    ),
    (architecture_table, TWO_PACKAGES | {ARCHITECTURE: "| `cli/` |\n| `core/` |"}, "lists ['cli', 'core']"),
    (architecture_table, TWO_PACKAGES | {ARCHITECTURE: "| `core/` |"}, "lists ['core']"),
    (
        feature_order,
        {"runtime/actonce/features/replay/a.py": "from ..steps import b", "runtime/actonce/features/steps/b.py": ""},
        "actonce.features.replay.a:1: imports actonce.features.steps.b",
    ),
    (feature_order, {"runtime/actonce/features/novel/a.py": ""}, "is not in FEATURE_ORDER"),
    (feature_order, {"runtime/actonce/features/legacy/novel.py": ""}, "is not in LEGACY_READERS"),
    (
        feature_order,
        {
            "runtime/actonce/features/legacy/records.py": "from ..steps import b",
            "runtime/actonce/features/steps/b.py": "",
        },
        "actonce.features.legacy.records:1: imports actonce.features.steps.b",
    ),
    (
        runtime_cycles,
        {
            "runtime/actonce/server/__init__.py": "",
            "runtime/actonce/server/a.py": "from . import b",
            "runtime/actonce/server/b.py": "def f():\n    from actonce.server.a import g",
        },
        "actonce.server.a -> actonce.server.b -> actonce.server.a",
    ),
    (banned_imports, {"runtime/actonce/a.py": "import time"}, "imports time;"),
    (banned_imports, {"runtime/actonce/a.py": "import time  # noqa: TID251"}, "imports time;"),
    (banned_imports, {"runtime/actonce/a.py": f"import time  {EXEMPTION}why\nimport uuid"}, "imports uuid;"),
    (banned_imports, {"crdt/actonce_crdt/a.py": "from os import urandom"}, "imports os.urandom;"),
    (banned_imports, {"crdt/actonce_crdt/a.py": "import asyncio.events as e"}, "imports asyncio.events;"),
    (reaching_through_engine, {"runtime/actonce/cli/a.py": "engine.stop()\nengine.ledger.state"}, "a.py:2: reaches"),
    (reaching_through_engine, {"runtime/actonce/server/http/a.py": "self._engine.follow"}, "self._engine.follow;"),
    (reaching_into_context, CONTEXTS | {"runtime/actonce/loop/a.py": "ctx._own\nctx._block()"}, "a.py:2: uses _block"),
    (reaching_into_context, CONTEXTS | {"runtime/actonce/integrations/a.py": "self._run.owner._run"}, "uses _run"),
    (reaching_into_context, CONTEXTS | {"runtime/actonce/channels/a.py": "getattr(given, '_ask')"}, "uses _ask"),
    (resident_tasks, {"runtime/actonce/features/a.py": "self._ledger.tasks.resident"}, "tasks.resident lacks"),
    (resident_tasks, {"runtime/actonce/tasks/a.py": "ledger.tasks.resident\nledger.state.tasks"}, "a.py:2: "),
    (resident_tasks, {"runtime/actonce/engine/a.py": "state = engine.ledger.state\nstate.tasks"}, "a.py:2: "),
    (undeclared, {"crdt/actonce_crdt/a.py": "import json, h2.config"}, "a.py:1: imports h2.config"),
    (private_uses, LISTED | {"crdt/b.py": "loop._ready"}, "b.py:1: relies on '_ready'"),
    (private_uses, LISTED | {"crdt/a.py": ""}, "crdt/a.py no longer has '_ready'"),
    (private_uses, LISTED | {"tests/test_a.py": ""}, "there is no test test_a.py::test_b"),
    (private_uses, {"crdt/a.py": "from anyio._core import x"}, "'_core'"),
    (private_uses, {"crdt/a.py": "def _body(): getattr(response, '_body', None)"}, "'_body'"),
    (private_uses, {"crdt/a.py": "cls.__pydantic_fields__"}, "'__pydantic_fields__'"),
    (private_uses, {"crdt/a.py": SUBCLASS + "def _send(self): self._own = self._own"}, "'_send'"),
    (private_uses, {"crdt/a.py": SUBCLASS + "def send(self): self._socket.send()"}, "'_socket'"),
    (private_uses, {"crdt/a.py": "frame.f_locals"}, "'f_locals'"),
    (private_uses, {"crdt/a.py": "cls.run = _recording(cls.run)"}, "'cls.run'"),
    (private_uses, {"crdt/a.py": "import httpx\nhttpx.Client.send = send"}, "'httpx.Client.send'"),
    (private_uses, {"crdt/a.py": "'timed out' in str(error).lower()"}, "'timed out'"),
    (sleeping_tests, {"tests/crdt/test_a.py": "import time\ntime.sleep(0.1)"}, "test_a.py:2: sleeps"),
    (sleeping_tests, {"tests/test_a.py": "from asyncio import sleep"}, "import the module"),
    (imported_tests, {"tests/simulation/a/test_a.py": "from .test_b import x"}, "test_a.py:1: imports"),
    (imported_tests, {"tests/runtime/a/helper.py": "def f():\n    import tests.test_b"}, "helper.py:2: imports"),
    (imported_tests, {"tests/test_a.py": "from tests.simulation.a import test_b"}, "tests.simulation.a.test_b;"),
    (own_http_servers, {"tests/a.py": "from http.server import BaseHTTPRequestHandler"}, "a.py:1: use"),
    (agents_without_the_factory, {"tests/test_a.py": "from actonce import Agent\nAgent('a')"}, "test_a.py:2: "),
    (agents_without_the_factory, {"tests/simulation/a.py": "import actonce\nactonce.Agent('a')"}, "new_agent"),
    (left_behind, {"crdt/README.md": "see " + "/" + "home/someone/x"}, "a path of one machine"),
    (left_behind, {".ci/run": f"# {TO_DO}: later"}, "work left open"),
    (left_behind, {"constraints.txt": "--index-" + "url x"}, "an index host"),
    (old_releases, {"runtime/actonce/a.py": "# 127.0.1.0\n# As release 0.8.0 did."}, "a.py:2: names 0.8.0"),
    (old_releases, {"crdt/a.py": "# Needs mesh version 3.", "runtime/actonce/b.py": "# 0.9.0"}, "mesh version 3"),
    (dead_links, {"README.md": "# A b\n[here](#a-b), [there](https://a.example/b), [gone](docs/a.md)"}, "docs/a.md"),
    (dead_links, {"README.md": "# A b\n[here](#a-b), [there](crdt/a.md#c)", "crdt/a.md": "# B"}, "crdt/a.md#c"),
)


@pytest.mark.parametrize(("rule", "tree", "expected"), PLANTED, ids=lambda value: getattr(value, "__name__", ""))
def test_a_planted_violation_is_caught(rule: Rule, tree: dict[str, str], expected: str, tmp_path: Path) -> None:
    plant(tmp_path, tree)
    violations = list(rule(tmp_path))
    assert len(violations) == 1
    assert expected in violations[0]


def test_a_tidy_tree_passes(tmp_path: Path) -> None:
    tidy = {
        "runtime/actonce/__init__.py": "from .server import engine_thread",
        "runtime/actonce/server/__init__.py": "",
        "runtime/actonce/server/engine_thread.py": f"import threading  {EXEMPTION}why\nfrom ..core import Row",
        "runtime/actonce/server/replica.py": "import actonce_crdt",
        "runtime/actonce/core.py": "def f():\n" + "    pass\n" * 500,
        "tests/test_a.py": "import asyncio\nasyncio.sleep(0)",
        ARCHITECTURE: "| `server/` | The replica |",
        ".venv/lib/a.py": "x = '" + TO_DO + "'",
    }
    plant(tmp_path, tidy)
    for rule in RULES:
        assert list(rule(tmp_path)) == [], rule.__name__


def plant(root: Path, tree: dict[str, str]) -> None:
    (root / "pyproject.toml").write_bytes((ROOT / "pyproject.toml").read_bytes())
    for name, text in tree.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
