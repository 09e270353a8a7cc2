"""A read of memory returns a copy. A handler that changes it, and does nothing with that change, fails."""

import json
from copy import deepcopy
from dataclasses import dataclass

import pytest
from tests.agents import new_agent
from tests.runtime.features.memory.shop import echo, filled, refusal_of, shop
from tests.runtime.harness import Lab, run

from actonce.features.memory import copies
from actonce.model.run import RULES_VERSION

ANN = ("job", "ann")
ASSIGN = "Assign the changed value to its place again"
USE_A_MAP = "A list's items cannot change, so use a map"


@dataclass
class Profile:
    name: str
    tags: list[str]


def turn_of(bot):
    return bot.submit("job", conversation="ann")


# Refusals


def append_to_register(memory):
    memory["cart"].append("jam")


def append_to_default(memory):
    memory.get("wishes", []).append("jam")


def change_nested_value(memory):
    memory["profile"]["tags"].append("regular")


def change_typed_value(memory):
    memory.get("profile", returns=Profile).name = "Anne"


def change_field(memory):
    memory.map("orders")["ann@example.com"]["paid"] = True


def change_every_field(memory):
    for order in memory.map("orders").values():
        order["paid"] = True


def change_item(memory):
    memory.list("history")[-1]["seen"] = True


def change_every_item(memory):
    for message in memory.list("history").last(20):
        message["seen"] = True


@pytest.mark.parametrize("scope", ["memory", "conversation"])
@pytest.mark.parametrize(
    ("change", "what", "cure"),
    [
        (append_to_register, "'cart'", ASSIGN),
        (append_to_default, "'wishes'", ASSIGN),
        (change_nested_value, "'profile'", ASSIGN),
        (change_typed_value, "'profile'", ASSIGN),
        (change_field, "a field of 'orders'", ASSIGN),
        (change_every_field, "a field of 'orders'", ASSIGN),
        (change_item, "an item of 'history'", USE_A_MAP),
        (change_every_item, "an item of 'history'", USE_A_MAP),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_dropped_change_fails_the_task_with_its_cures_and_without_a_retry(run_agent, scope, change, what, cure):
    attempts = []

    async def job(ctx, _):
        attempts.append(ctx.attempt)
        change(getattr(ctx, scope))

    message = refusal_of(turn_of(filled(run_agent, shop(job, retries=5))))
    assert f"has changed {what} after" in message
    assert cure in message
    assert "copy.deepcopy()" in message
    assert "example.com" not in message
    assert attempts == [1]


async def changes_after_assigning(ctx, _):
    cart = ctx.conversation["cart"]
    ctx.conversation["cart"] = cart
    cart.append("jam")


async def changes_after_posting(ctx, _):
    cart = ctx.conversation["cart"]
    await ctx.post("out", cart)
    cart.append("jam")


async def changes_and_reads_again(ctx, _):
    ctx.conversation["cart"].append("jam")
    return ctx.conversation["cart"]


async def stores_only_one_of_two_changes(ctx, _):
    cart, profile = ctx.conversation["cart"], ctx.conversation["profile"]
    cart.append("jam")
    profile["name"] = "Anne"
    ctx.conversation["profile"] = profile


async def gives_a_step_only_the_context(ctx, _):
    async def name_of(context):
        return context.task

    ctx.conversation["cart"].append("jam")
    await ctx.step("name", name_of, ctx)


async def changes_before_a_wait(ctx, _):
    ctx.conversation["cart"].append("jam")
    await ctx.sleep("1h")


async def passes_on_only_the_new_item(ctx, _):
    item = {"name": "jam"}
    ctx.conversation["cart"].append(item)
    await ctx.post("out", item)
    return item


def changes_in_a_sync_handler(ctx, _):
    ctx.conversation["cart"].append("jam")


@pytest.mark.parametrize(
    "program",
    [
        changes_after_assigning,
        changes_after_posting,
        changes_and_reads_again,
        stores_only_one_of_two_changes,
        gives_a_step_only_the_context,
        changes_before_a_wait,
        passes_on_only_the_new_item,
        changes_in_a_sync_handler,
    ],
)
def test_a_change_is_noticed_whatever_else_the_handler_does(run_agent, program):
    bot = filled(run_agent, shop(program))
    assert "has changed 'cart'" in refusal_of(turn_of(bot))
    assert bot.memory("cart", conversation=ANN) == ["tea"]


def test_a_change_is_remembered_through_a_long_scan(run_agent, monkeypatch):
    monkeypatch.setattr(copies, "COPIES_MAX", 3)

    async def job(ctx, _):
        ctx.conversation["cart"].append("jam")
        for _ in range(10):
            ctx.conversation.list("history").last(1)

    assert "has changed 'cart'" in refusal_of(turn_of(filled(run_agent, shop(job))))


def test_a_handlers_own_error_is_not_hidden(run_agent):
    async def job(ctx, _):
        cart = ctx.conversation["cart"]
        cart.append("jam")
        if ctx.attempt == 1:
            raise ConnectionError
        ctx.conversation["cart"] = cart

    bot = filled(run_agent, shop(job))
    turn_of(bot).result(within="1m")
    assert bot.memory("cart", conversation=ANN) == ["tea", "jam"]


@pytest.mark.parametrize("version", [RULES_VERSION - 1, RULES_VERSION])
def test_a_task_that_began_under_an_earlier_mesh_version_is_not_failed(version):
    async def job(ctx, _):
        append_to_default(ctx.memory)

    async def scenario():
        agent = new_agent("shop", guard="available")
        agent.task("job")(job)
        lab = Lab(agent, version=version)
        await lab.form()
        is_ok, _ = await lab.outcome("job")
        assert is_ok == (version < RULES_VERSION)

    run(scenario)


# Passing a copy on


async def emit(ctx, cart):
    ctx.emit({"cart": cart})


async def signal(ctx, cart):
    await ctx.signal(await ctx.spawn("echo", None, delay="1m"), "cart", cart)


CALLS = {
    "step": lambda ctx, cart: ctx.step("price", echo, cart),
    "keyword of a step": lambda ctx, cart: ctx.step("price", echo, value=cart),
    "closure of a step": lambda ctx, cart: ctx.step("price", lambda: echo(cart)),
    "effect": lambda ctx, cart: ctx.effect("order", echo, cart),
    "post": lambda ctx, cart: ctx.post("out", {"order": {"items": cart}}),
    "spawn": lambda ctx, cart: ctx.spawn("echo", cart),
    "schedule": lambda ctx, cart: ctx.schedule("weekly", "echo", cart, every="7d"),
    "signal": signal,
    "emit": emit,
}


@pytest.mark.parametrize("call", CALLS)
def test_a_changed_copy_may_go_to_any_call_also_in_a_replay(run_agent, call):
    async def job(ctx, _):
        cart = ctx.conversation["cart"]
        cart.append("gift")
        await CALLS[call](ctx, cart)
        await ctx.sleep("1h")
        return "done"

    bot = filled(run_agent, shop(job))
    assert turn_of(bot).result(within="2h") == "done"
    assert bot.memory("cart", conversation=ANN) == ["tea"]


def test_a_sync_handler_may_pass_a_changed_copy_on(run_agent):
    def job(ctx, _):
        cart = ctx.conversation["cart"]
        cart.append("gift")
        return ctx.step("count", len, cart)

    assert turn_of(filled(run_agent, shop(job))).result() == 2


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("changes_later", [False, True])
def test_a_step_may_change_its_argument_but_the_handler_may_not_after_it(run_agent, crashes, changes_later):
    async def add_gift(cart):
        cart.append("gift")

    async def job(ctx, _):
        cart = ctx.conversation["cart"]
        await ctx.step("gift", add_gift, cart)
        if changes_later:
            cart.append("jam")
        return len(cart)

    bot = filled(run_agent, shop(job))
    if crashes:
        bot.crash("after step gift")
    task = turn_of(bot)
    if changes_later:
        assert "has changed 'cart'" in refusal_of(task)
    else:
        assert task.result(within="1m") == 2


# Correct programs


async def assigns_the_changed_value(ctx, _):
    cart = ctx.conversation["cart"]
    cart.append("jam")
    ctx.conversation["cart"] = cart
    return ctx.conversation["cart"] == ["tea", "jam"]


async def extends_in_place(ctx, _):
    ctx.conversation["cart"] += ["jam"]
    return ctx.conversation["cart"] == ["tea", "jam"]


async def assigns_a_value_that_is_made_from_the_changed_one(ctx, _):
    cart = ctx.conversation.get("cart", [])
    cart.append("jam")
    ctx.conversation["cart"] = sorted(cart)[-10:]
    return ctx.conversation["cart"] == ["jam", "tea"]


async def assigns_a_typed_field(ctx, _):
    profiles = ctx.conversation.map("profiles", returns=Profile)
    profile = profiles.get("ann", Profile("Ann", []))
    profile.tags.append("regular")
    profiles["ann"] = profile
    return profiles["ann"] == Profile("Ann", ["regular"])


async def adds_a_system_prompt(ctx, _):
    messages = ctx.conversation.list("history").last(20)
    messages.insert(0, {"role": "system", "content": "Be brief."})
    return len(messages) == 2


async def adds_a_hint_for_its_model(ctx, _):
    messages = ctx.conversation.list("history").last(20)
    messages[-1]["content"] += " (Answer in French.)"
    [seen] = await ctx.step("model", echo, messages)
    return seen["content"] == "Hello (Answer in French.)"


async def builds_a_request_around_a_changed_value(ctx, _):
    profile = ctx.conversation["profile"]
    profile["tags"].append("today")
    seen = await ctx.step("model", echo, {**profile, "question": "Why?"})
    return seen["tags"] == ["new", "today"]


async def changes_a_deep_copy(ctx, _):
    profile = deepcopy(ctx.conversation["profile"])
    del profile["tags"]
    return json.dumps(profile) == '{"name": "Ann"}'


async def undoes_its_change(ctx, _):
    cart = ctx.conversation["cart"]
    cart.append("jam")
    is_too_long = len(cart) > 1
    cart.pop()
    return is_too_long


async def archives_a_changed_order(ctx, _):
    order = ctx.conversation.map("orders")["ann@example.com"]
    order["paid"] = True
    ctx.conversation.list("archive").append(order)
    return ctx.conversation.list("archive")[0]["paid"]


async def changes_what_it_has_popped(ctx, _):
    message = ctx.conversation.list("history").pop()
    order = ctx.conversation.map("orders").pop("ann@example.com")
    return (message.pop("role"), order.pop("items")) == ("user", ["tea"])


async def uses_a_value_up_and_deletes_it(ctx, _):
    cart = ctx.conversation["cart"]
    while cart:
        await ctx.post("out", cart.pop())
    del ctx.conversation["cart"]
    return "cart" not in ctx.conversation


async def rewrites_a_list(ctx, _):
    history = ctx.conversation.list("history")
    messages = list(history)
    history.clear()
    for message in messages:
        message["content"] = message["content"].upper()
        history.append(message)
    return history[0]["content"] == "HELLO"


async def changes_a_copy_that_a_step_has_read(ctx, _):
    async def first_item():
        return ctx.conversation["cart"].pop(0)

    return await ctx.step("first", first_item) == "tea"


async def changes_the_result_of_a_step(ctx, _):
    cart = await ctx.step("check", echo, ctx.conversation["cart"])
    cart.append("jam")
    return len(cart) == 2


@pytest.mark.parametrize(
    "program",
    [
        assigns_the_changed_value,
        extends_in_place,
        assigns_a_value_that_is_made_from_the_changed_one,
        assigns_a_typed_field,
        adds_a_system_prompt,
        adds_a_hint_for_its_model,
        builds_a_request_around_a_changed_value,
        changes_a_deep_copy,
        undoes_its_change,
        archives_a_changed_order,
        changes_what_it_has_popped,
        uses_a_value_up_and_deletes_it,
        rewrites_a_list,
        changes_a_copy_that_a_step_has_read,
        changes_the_result_of_a_step,
    ],
)
@pytest.mark.parametrize("crashes", [False, True])
def test_a_correct_program_is_not_stopped(run_agent, program, crashes):
    bot = filled(run_agent, shop(program))
    if crashes:
        bot.crash("before return job")
    assert turn_of(bot).result(within="1m") is True


def test_a_changed_copy_may_be_returned(run_agent):
    async def job(ctx, _):
        profile = ctx.memory["profile"]
        del profile["tags"]
        return {"found": [profile]}

    assert turn_of(filled(run_agent, shop(job))).result() == {"found": [{"name": "Ann"}]}
