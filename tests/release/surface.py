"""Describe the public surface of the current code, in the form of `surface.json`.

Names come with their members, parameters and exception bases. Commands and flags come from `--help`. Routes, their JSON
keys and metrics come from a running replica. Default values and types are not described.
"""

import contextlib
import importlib
import importlib.metadata
import inspect
import io
import json
import re
import typing
from unittest import mock

from tests.release.rig import HERE, RELEASE_0_7, RELEASE_0_8, Rig

import actonce

PACKAGES = ("actonce", "actonce_crdt", "actonce_transports")
MODULES = ("actonce.channels", "actonce.jetstream", "actonce.testing")
EXTRAS = {
    "actonce.channels.discord": "discord",
    "actonce.channels.slack": "slack_sdk",
    "actonce.channels.telegram": "telegram",
    "actonce.integrations.langgraph": "langgraph",
    "actonce.integrations.openai_agents": "agents",
    "actonce.integrations.pydantic_ai": "pydantic_ai",
    "actonce.loop": "openai",
}
"""Public modules that need a library of the extra `integration-tests`."""
SUITES = ("actonce.sinks.contract_suite", "actonce.locks.contract_suite", "actonce_transports.contract_suite")
SPECIAL_METHODS = {
    f"__{name}__"
    for name in ("aenter", "aexit", "enter", "exit", "call", "getitem", "setitem", "delitem", "contains", "iter", "len")
}
HANDED_OUT = {f"actonce.{name}" for name in ("Child", "Context", "Handle", "SourceContext", "Spend", "SyncContext")}
"""Only Actonce calls their constructors."""
UNNAMED_RESULTS = {"actonce.testing.explore"}
"""Functions whose result has a class that no public name leads to."""
ADDS_TO = {RELEASE_0_8: RELEASE_0_7}
"""The folders whose `surface.json` holds only what is new or wider than in another folder's."""
PAGES = (
    "healthz",
    "readyz",
    "status",
    "metrics",
    "tasks",
    "dead",
    "posts",
    "doubts",
    "schedules",
    "quota",
    "memory",
    "roster",
    "control",
    "report",
    "memory/mood",
    "memory/mood?history=1",
    "explain/fail/1",
    "timeline/fail/1",
    "tokens",
    "whoami",
    "activity",
    "upgrade",
    "conversations",
    "conversations/reply/ada",
    "chats",
    "v1/models",
    "openapi.json",
)
REQUESTS = [
    ("/schedules", {"name": "weekly", "kind": "reply", "payload": 1, "cron": "0 9 * * mon", "tz": "Europe/Berlin"}),
    ("/schedules/pause", {"name": "weekly"}),
    ("/schedules/created", None),
    ("/schedules/resume", {"name": "weekly"}),
    ("/schedules/delete", {"name": "weekly"}),
    ("/submit", {"kind": "reply", "key": "turn", "payload": 1, "conversation": "ada", "first_counts": True}),
    ("/signal", {"task": "pay/1", "name": "go", "value": True, "key": "1"}),
    ("/tokens", {"name": "web", "scopes": ["submit"], "expires_in": "1h"}),
    ("/result/reply/turn?wait=5", None),
    ("/submit", {"kind": "reply", "key": "later", "payload": 1, "delay": "1h", "priority": 1, "after": ["fail/2"]}),
    ("/hook/events", {"specversion": "1.0", "id": "1", "source": "kit", "type": "test"}),
    ("/memory/mood", {"value": "good", "ttl": 3600}),
    ("/control", {"mode": "pause", "kind": "paused", "reason": "test"}),
    *((f"/{page}", None) for page in PAGES),
    ("/result/fail/1?wait=1", None),
    ("/cancel/reply/later", {}),
    ("/drop/fail/1", {}),
    ("/retry/fail/1", {}),
    ("/doubts/pay/1/%231", {"answer": "skip"}),
    ("/roster", {"add": "nobody"}),
    ("/quota/found", {}),
    ("/cells", None),
]
HELLO = {"role": "user", "content": "hello"}
HELLO_IN_PARTS = {"id": "1", "role": "user", "parts": [{"type": "text", "text": "hello"}]}
CHAT_REQUESTS = [
    ("POST", "/v1/chat/completions", {"model": "reply", "messages": [HELLO]}),
    ("POST", "/ag-ui/reply", {"threadId": "bob", "runId": "1", "messages": [{"id": "1", **HELLO}]}),
    ("POST", "/ai-sdk/reply", {"id": "ada", "messages": [HELLO_IN_PARTS]}),
    ("GET", "/ai-sdk/reply/ada/stream", None),
    ("POST", "/ai-sdk/reply/ada/stop", {}),
    ("POST", "/chat/reply/ada", {"text": "again", "key": "2"}),
    ("GET", "/chat/reply/ada", None),
    ("GET", "/chat-reminders/reply/ada", None),
    ("POST", "/tokens", {"name": "backend", "scopes": ["chat"]}),
    ("POST", "/conversation-tokens", {"kind": "reply", "conversation": "ada"}),
    ("DELETE", "/conversation-tokens/reply/ada", None),
    ("POST", "/user-tokens", {"kind": "reply", "user": "ada"}),
    ("DELETE", "/user-tokens/reply/ada", None),
    ("GET", "/chat/reply?user=ada", None),
    ("POST", "/user-erasures/reply/ada", {}),
    ("GET", "/user-erasures/reply/ada", None),
]
USER_REQUESTS = [
    ("POST", "/user-tokens", {"kind": "reply", "user": "ada", "expires_in": "15m"}),
    ("GET", "/chat/reply?user=ada&limit=10", None),
    ("DELETE", "/user-tokens/reply/ada", None),
    ("POST", "/user-erasures/reply/ada", {}),
    ("GET", "/user-erasures/reply/ada", None),
]


def released(folder):
    """Return the whole surface of the release or format whose fixtures are in this folder."""
    recorded = json.loads((folder / "surface.json").read_text())
    if folder not in ADDS_TO:
        return recorded
    earlier = released(ADDS_TO[folder])
    return {
        part: earlier[part] | added if isinstance(added, dict) else earlier[part] + added
        for part, added in recorded.items()
    }


def resolve(name):
    """The object with this dotted name. `ctx.memory` and `ctx.memory.set()` stand for the types of their values."""
    if not name.startswith("ctx.memory"):
        module, _, attribute = name.rpartition(".")
        return getattr(importlib.import_module(module), attribute)
    memory = typing.get_type_hints(actonce.Context.memory.fget)["return"]
    if name == "ctx.memory":
        return memory
    method = getattr(memory, name.removeprefix("ctx.memory.").removesuffix("()"))
    return typing.get_type_hints(method)["return"]


def signature(value):
    """Such as "async (a, /, b=, *, c=)"; empty for a value that has none."""
    if not inspect.isroutine(value) and not isinstance(value, type):
        return ""
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return ""
    bare = [
        parameter.replace(
            annotation=parameter.empty, default=parameter.empty if parameter.default is parameter.empty else 0
        )
        for parameter in parameters
    ]
    prefix = "async " if inspect.iscoroutinefunction(value) else ""
    return prefix + str(inspect.Signature(bare)).replace("=0", "=")


def is_called_by_users(name, value):
    return not (
        name in HANDED_OUT
        or name.startswith("ctx.")
        or hasattr(value, "__members__")  # an enum
        or getattr(value, "_is_protocol", False)
    )


def class_members(name, cls):
    found = {}
    for base in cls.__mro__:
        if base is not cls and issubclass(base, Exception):
            found[f"{name} is a {base.__name__}"] = ""
        if base.__module__.startswith("actonce"):
            for member in {*vars(base), *inspect.get_annotations(base)}:
                if not member.startswith("_") or member in SPECIAL_METHODS:
                    found[f"{name}.{member}"] = signature(getattr(cls, member, None))
    return found


def names(roots):
    """The signature of each root and of its members. A root that cannot be imported is left out."""
    found = {}
    for name in roots:
        try:
            value = resolve(name)
        except (ImportError, AttributeError):
            continue
        ours = str(getattr(value, "__module__", "")).startswith("actonce") and not name.startswith(SUITES)
        found[name] = signature(value) if ours and is_called_by_users(name, value) else ""
        package, _, attribute = name.partition(".")
        if package in PACKAGES and attribute in importlib.import_module(package).__all__:
            found[f"{name} in __all__"] = ""
        if ours and isinstance(value, type):
            found |= class_members(name, value)
        if name in UNNAMED_RESULTS:
            found |= class_members(f"{name}()", typing.get_type_hints(value)["return"])
    return found


def help_text(words):
    main = importlib.metadata.entry_points(group="console_scripts")["actonce"].load()
    with (
        mock.patch("sys.argv", ["actonce", *words, "--help"]),
        mock.patch("gc.freeze"),  # this process is not the command's own
        contextlib.redirect_stdout(io.StringIO()) as output,
        contextlib.suppress(SystemExit),
    ):
        main()
    return output.getvalue()


def commands(*words):
    """The flags of this command and of every command below it. A flag with choices also appears as `--flag=choice`."""
    options, _, below = help_text(words).partition("\nOptions:\n")[2].partition("\nCommands:\n")
    flags = set()
    for head in re.findall(r"^  (-\S+(?: \S+)*)", options, re.MULTILINE):
        spellings = re.findall(r"(?<!\S)--?[\w-]+", head)
        flags.update(spellings)
        for choices in re.findall(r"\[(\S+\|.+)\]", head):
            flags.update(f"{spellings[-1]}={choice}" for choice in choices.split("|"))
    found = {" ".join(("actonce", *words)): sorted(flags)}
    for name in re.findall(r"^  ([a-z][\w-]*)", below.partition("\n\n")[0], re.MULTILINE):
        found |= commands(*words, name)
    return found


def served(rig):
    """The routes and metrics of a replica that has a peer, a dead task, an in-doubt effect and a throttled quota."""
    rig.start("a", "--new", "--roster=a", KIT_MAKING="1")
    rig.start("b", join=["a"], KIT_MAKING="1")
    rig.wait_for_route("/readyz")
    for task, payload in (("pay/1", 1), ("fail/1", 1), ("spend/1", 429)):
        rig.submit(task, payload)
    rig.outcome("fail/1")
    rig.outcome("spend/1")
    rig.until("an in-doubt effect", lambda: rig.get("a", "/doubts"))
    found = {"routes": routes(rig), "metrics": metrics(rig.get("a", "/metrics") or "")}
    found["routes"] |= chat_routes(rig.folder / "chat") | failed_chat_routes(rig.folder / "failing")
    return found


def routes(rig):
    found = {}
    for path, body in REQUESTS:
        status, response = rig.call("a", path, body)
        rows = response if isinstance(response, list) else [response]
        keys = sorted({key for row in rows if isinstance(row, dict) for key in row})
        method = "GET" if body is None else "POST"
        found[f"{method} {path}"] = [f"status {status}", *keys]
    return found


def chat_routes(folder):
    """The status and content type of each, the keys of its JSON or events, and the types of the events."""
    found = {}
    folder.mkdir()
    with Rig(fixtures=HERE / "chat", folder=folder) as rig:
        rig.start("a", "--new")
        rig.wait_for_route("/readyz")
        for method, path, body in CHAT_REQUESTS:
            with rig.request("a", method, path, body) as response:
                text = "" if path.startswith("/chat-reminders/") else response.read().decode()  # that has no end
            rows = [json.loads(line) for line in re.findall(r"^(?:data: )?(\{.*\})\s*$", text, re.MULTILINE)]
            facts = {key for row in rows for key in row} | {f"type {row['type']}" for row in rows if "type" in row}
            content_type = response.getheader("Content-Type", "").partition(";")[0]
            found[f"{method} {path} of a chat"] = [f"status {response.status}", content_type, *sorted(facts)]
        return found | user_routes(rig) | declared_routes(rig)


def user_routes(rig):
    """The JSON keys of the routes for users, of whom one has a chat."""
    token = rig.post("a", "/user-tokens", {"kind": "reply", "user": "ada"})["token"]
    rig.call("a", "/ai-sdk/reply", {"id": "trip", "messages": [HELLO_IN_PARTS]}, token=token)
    found = {
        "GET /ai-sdk/reply/trip/messages": sorted(rig.call("a", "/ai-sdk/reply/trip/messages", token=token)[1]),
        "a row of GET /chat/reply": sorted(rig.call("a", "/chat/reply", token=token)[1]["chats"][0]),
    }
    for method, path, body in USER_REQUESTS:
        with rig.request("a", method, path, body) as response:
            found[f"{method} {path}"] = [f"status {response.status}", *sorted(json.load(response))]
    return found


def failed_chat_routes(folder):
    """The JSON keys of the routes that select tasks, act on many at once, and rename or delete a chat."""
    found = {}

    def ask(method, path, body=None, *, rows=None):
        with rig.request("a", method, path, body) as response:
            answer = json.load(response)
        first = answer[0] if isinstance(answer, list) else answer
        row = first[rows][0] if rows else {}
        keys = [*first, *(f"{rows}.{key}" for key in row)]
        found[f"{method} {path}"] = [f"status {response.status}", *sorted(keys)]
        return row

    folder.mkdir()
    with Rig(fixtures=HERE / "failing", folder=folder) as rig:
        rig.start("a", "--new")
        rig.wait_for_route("/readyz")
        token = rig.post("a", "/user-tokens", {"kind": "reply", "user": "ada"})["token"]
        rig.call("a", "/ai-sdk/reply", {"id": "trip", "messages": [HELLO_IN_PARTS]}, token=token)
        ask("GET", "/dead/groups", rows="groups")
        ask("GET", "/select/tasks?kind=reply&since=2h", rows="rows")
        refs = [ask("GET", "/select/retry?user=ada&error=ZeroDivisionError", rows="rows")["ref"]]
        ask("POST", "/bulk/retry", {"refs": refs, "dry_run": True, "skip_continued": True, "accept_differences": False})
        ask("POST", "/bulk/drop", {"refs": refs})
        ask("POST", "/chat-title/reply/trip?user=ada", {"title": "Rome"})
        ask("DELETE", "/chat/reply/trip?user=ada")
    return found


def declared_routes(rig):
    """The exports of the browser module, and the parameters of each operation in the OpenAPI document."""
    module = rig.get("a", "/actonce-chat.js")
    found = {"GET /actonce-chat.js": re.findall(r"^export (?:async )?\w+ (\w+)", module, re.MULTILINE)}
    for path, operations in rig.get("a", "/openapi.json")["paths"].items():
        pattern = re.sub(r"\{[^}]*\}", "*", path)
        for method, operation in operations.items():
            parameters = sorted(one["name"] for one in operation.get("parameters", ()) if one["in"] != "path")
            found[f"{method.upper()} {pattern} in /openapi.json"] = parameters
    return found


def metrics(text):
    found = {}
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE):
        samples = "".join(re.findall(rf"^{name}\{{.*", text, re.MULTILINE))
        labels = set(re.findall(r'(\w+)="', samples))
        found[name] = [f"type {kind}", *sorted(labels)]
    return found
