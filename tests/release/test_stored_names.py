"""The internal names that stored data holds. `runtime/docs/internals/versions.md` says where each is stored.

Moving or renaming one of them raises no error. Instead, a task that was waiting during the upgrade no longer matches
its records, or its `except` clause no longer matches its recorded error. So do not edit these lists to follow a rename.
A class may move if it keeps its stored name with `first_defined_in`, of `core/stored_names.py`.
"""

import importlib
import inspect
import pickle
import sys
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.marks import require

import actonce.errors
from actonce import CallableSink, Child, Context, Step
from actonce.core.stored_names import digested_parameters, first_defined_in
from actonce.engine.handler import adapter_api
from actonce.errors import TaskFailed
from actonce.features.changes.arguments import Arguments
from actonce.features.changes.encoding import Decoder, Encoder
from actonce.features.steps import caught
from actonce.features.steps.errors import pack_error, rebuild_error
from actonce.server.process.backend import _Declared
from actonce.testing import Harness
from actonce_crdt import unpack_value

STORED_CLASSES = {
    "actonce.channels.files": ["AttachmentError", "AttachmentTooLarge"],
    "actonce.channels.matrix.homeserver": ["MatrixError", "NotSent", "TooLong"],
    "actonce.core.hooks": ["HandlerRestarts"],
    "actonce.core.lock_service": ["LockConflict", "LockError", "LockRefused", "LockUnreachable"],
    "actonce.engine.context": ["Context", "SyncContext"],
    "actonce.engine.context_calls": ["Child"],
    "actonce.engine.gathering": ["Deadlocked", "TasksFailed"],
    "actonce.loop.answers": ["InvalidAnswer"],
    "actonce.loop.endings": ["BadCall", "Incomplete"],
    "actonce.loop.refusals": ["Refused"],
    "actonce.loop.tools": ["FinalToolError", "ToolError", "Unanswered"],
}

STORED_COROUTINES = {
    "step": "StepRunner.perform(self, step)",
    "effect": "guard_action(services, run, operation, key, perform)",
    "post": "Actions.declare.<locals>.performed(key, operation, perform, self)",
    "spawn": "Actions.declare.<locals>.performed(key, operation, perform, self)",
    "now": "recorded.<locals>.value(convert, read, runner, step)",
    "sleep": "Context.sleep(self, duration, name)",
    "wait_for": "Context.wait_for(self, name, timeout, returns)",
    "next_message": "Context.next_message(self, timeout)",
    "gather": "Context.gather(self, return_exceptions, timeout, tasks)",
}
"""The coroutine that each call of `ctx` returns, with its arguments and the variables that it captures."""

# What release 0.9.0 has stored. Since then, `TasksFailed` and `Child` have moved.
FAILED_GATHER = {
    "classes": [["actonce.engine.gathering", "TasksFailed"], ["builtins", "Exception"]],
    "text": "1 of 1",
    "attributes": {"reasons": ["list", ["ValueError: no van"]], "args": ["tuple", ["1 of 1"]]},
    "complete": True,
}
APPENDING = (
    '[[[["0",null]],"append",0,["new",0,["items","list",null,'
    '[["new",1,["object","actonce.engine.context_calls:Child",{"id":"ship/order/7>box"}]]]]],0]]'
)
ADDED_CHILD = [["", None, 0, b"?", [{"changes": APPENDING}], []]]
CHILD_IN_A_GRAPH = ("msgpack", b"\xc7/\x02\x93\xbcactonce.engine.context_calls\xa5Child\x81\xa2id\xa6ship/1")


def describe_and_close(coroutine):
    code = coroutine.cr_code
    arguments = inspect.getargs(code)
    digested = digested_parameters(coroutine.cr_frame.f_globals["__name__"], code)
    names = [*digested, *filter(None, [arguments.varargs]), *code.co_freevars]
    coroutine.close()
    return f"{code.co_qualname}({', '.join(names)})"


def test_the_public_errors_stay_in_their_module():
    errors = [getattr(actonce.errors, name) for name in actonce.errors.__all__]
    modules = {error.__name__: error.__module__ for error in errors}
    assert modules["StepTimeout"] == "actonce.core.errors"
    assert {name: module for name, module in modules.items() if module != "actonce.core.errors"} == {}
    assert [error.__qualname__ for error in errors] == list(actonce.errors.__all__)


@pytest.mark.parametrize("module", [name for name in STORED_CLASSES if not name.startswith("actonce.loop.")])
def test_a_stored_class_is_defined_under_its_stored_name(module):
    check_classes(module)


@pytest.mark.slow
@pytest.mark.parametrize("module", [name for name in STORED_CLASSES if name.startswith("actonce.loop.")])
def test_a_stored_class_of_the_model_loop_is_defined_under_its_stored_name(module):
    pytest.importorskip("openai")
    check_classes(module)


def check_classes(module):
    for name in STORED_CLASSES[module]:
        cls = getattr(importlib.import_module(module), name)
        assert (cls.__module__, cls.__qualname__) == (module, name)


def test_a_failed_gather_is_stored_and_replayed_under_its_first_name(monkeypatch):
    agent = new_agent("shop")
    replayed = []

    def noting_rebuild(packed, home):
        replayed.append(unpack_value(packed))
        return rebuild_error(packed, home)

    @agent.task("ship", retries=0)
    async def ship(ctx, payload):
        raise ValueError("no van")

    @agent.task("order", retries=0)
    async def order(ctx, payload):
        try:
            await ctx.gather(await ctx.spawn("ship", None))
        except TaskFailed as failed:
            await ctx.step("apologize", int)
            return str(failed)

    monkeypatch.setattr(caught, "rebuild_error", noting_rebuild)
    with Harness(agent) as harness:
        harness.crash(at="before return")
        assert "no van" in harness.submit("order", None, key="7").result()
    assert replayed == [FAILED_GATHER]


def test_a_child_in_an_argument_is_stored_and_replayed_under_its_first_name(monkeypatch):
    agent = new_agent("shop")
    replayed = []
    restore = Arguments.restore

    def noting_restore(arguments, packed):
        replayed.append(unpack_value(packed))
        return restore(arguments, packed)

    @agent.task("ship")
    async def ship(ctx, payload):
        return "shipped"

    @agent.task("order", retries=0)
    async def order(ctx, payload):
        async def dispatch(children):
            children.append(await ctx.spawn("ship", None, key="box"))

        children = []
        await ctx.step("dispatch", dispatch, children)
        assert [type(child) for child in children] == [Child]
        return await ctx.gather(*children)

    monkeypatch.setattr(Arguments, "restore", noting_restore)
    with Harness(agent) as harness:
        harness.crash(at="before return")
        assert harness.submit("order", None, key="7").result() == ["shipped"]
    assert replayed == [ADDED_CHILD]


@pytest.mark.slow
def test_a_child_in_a_graphs_state_is_stored_and_read_under_its_first_name():
    serializer = require("langgraph.checkpoint.serde.jsonplus").JsonPlusSerializer()
    assert serializer.dumps_typed(Child("ship/1")) == CHILD_IN_A_GRAPH
    assert serializer.loads_typed(CHILD_IN_A_GRAPH) == Child("ship/1")


@pytest.fixture(params=["deleted", "still there"])
def first_module(request, tmp_path, monkeypatch):
    """The name of the module from which a class has moved."""
    if request.param == "still there":
        (tmp_path / "first_home.py").write_text("OTHER = 1")
        monkeypatch.syspath_prepend(tmp_path)
    yield "first_home"
    first = sys.modules.pop("first_home")
    assert hasattr(first, "OTHER") == (request.param == "still there")


class Declined(Exception):
    pass


@dataclass
class Parcel:
    weight: int


def move(cls, first_module, monkeypatch):
    monkeypatch.setattr(cls, "__module__", __name__)  # only so that the move is undone after the test
    first_defined_in(first_module)(cls)


def test_a_moved_error_is_written_under_its_first_name_and_found_again(first_module, monkeypatch):
    move(Declined, first_module, monkeypatch)
    packed = pack_error(Declined("no funds"))
    assert unpack_value(packed)["classes"][0] == [first_module, "Declined"]
    assert type(rebuild_error(packed, home="bot").error) is Declined


def test_a_moved_value_is_written_under_its_first_name_and_found_again(first_module, monkeypatch):
    move(Parcel, first_module, monkeypatch)
    encoded = Encoder().encode(Parcel(3))
    assert encoded == ["new", 0, ["object", f"{first_module}:Parcel", {"weight": 3}]]
    assert Decoder(home="bot").decode(encoded) == Parcel(3)

    pickled = pickle.dumps(Parcel(3))  # as any library that imports a class by its name
    assert first_module.encode() in pickled
    assert pickle.loads(pickled) == Parcel(3)


def test_the_calls_of_a_context_return_the_coroutines_that_digests_name():
    agent = new_agent("shop")
    agent.sink("mail", CallableSink(print))
    found = {}

    @agent.task("order")
    async def order(ctx, payload):
        coroutines = {
            "step": ctx.step("price", int),
            "effect": ctx.effect("charge", int),
            "post": ctx.post("mail", "hello"),
            "spawn": ctx.spawn("order", None),
            "now": ctx.now(),
            "sleep": ctx.sleep(1),
            "wait_for": ctx.wait_for("approval"),
            "next_message": ctx.next_message(),
            "gather": ctx.gather(),
        }
        found.update({call: describe_and_close(coroutine) for call, coroutine in coroutines.items()})

    with Harness(agent) as harness:
        harness.submit("order", None).result()
    assert found == STORED_COROUTINES


def test_a_block_is_recorded_by_the_function_that_digests_name(monkeypatch):
    agent = new_agent("shop")
    found = []
    step = Context.step

    def noting_step(ctx, name, fn):
        found.append((fn.__module__, fn.__qualname__, fn.__code__.co_freevars))
        return step(ctx, name, fn)

    async def tool():
        return "done"

    @agent.task("order")
    async def order(ctx, payload):
        await adapter_api.run_block(ctx, Step("tool", key="1"), tool)

    monkeypatch.setattr(Context, "step", noting_step)
    with Harness(agent) as harness:
        harness.submit("order", None).result()
    assert found == [("actonce.engine.context", "Context._block.<locals>.finish", ("result", "trace"))]


def test_the_calls_in_a_worker_process_return_the_coroutine_that_digests_name():
    assert describe_and_close(_Declared.perform(None)) == "_Declared.perform(self)"
