"""The internal names that stored data holds. `runtime/docs/internals/versions.md` says where each is stored.

Moving or renaming one of them raises no error. Instead, a task that was waiting during the upgrade no longer matches
its records, or its `except` clause no longer matches its recorded error. So do not edit these lists to follow a rename.
"""

import importlib
import inspect

import pytest
from tests.agents import new_agent

import actonce.errors
from actonce import CallableSink, Context, Step
from actonce.engine.handler import adapter_api
from actonce.server.process.backend import _Declared
from actonce.testing import Harness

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


def describe_and_close(coroutine):
    code = coroutine.cr_code
    arguments = inspect.getargs(code)
    names = [*arguments.args, *filter(None, [arguments.varargs]), *code.co_freevars]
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
