"""Which ways of catching `EffectInDoubt` name it. `tests/integrations/alike/` has the same inside the frameworks."""

import contextlib
from types import SimpleNamespace

import pytest
from tests.agents import new_agent

import actonce
from actonce import EffectInDoubt as Unknown
from actonce.integrations.effects import effect
from actonce.testing import Harness

OPTIONS = SimpleNamespace(errors=(KeyError, Unknown))


async def by_its_name(charge):
    try:
        await charge()
    except actonce.EffectInDoubt:
        return


async def by_an_alias_in_a_tuple(charge):
    try:
        await charge()
    except (KeyError, Unknown):
        return


async def by_an_attribute(charge):
    with contextlib.suppress(*OPTIONS.errors):
        await charge()


async def by_isinstance(charge):
    try:
        await charge()
    except Exception as error:
        if not isinstance(error, Unknown):
            raise


async def after_a_catch_all_that_raises_again(charge):
    try:
        try:
            await charge()
        except Exception:
            await actonce.current_context().now()
            raise
    except Unknown:
        return


async def by_its_base(charge):
    with contextlib.suppress(actonce.ActonceError):
        await charge()


async def by_a_bare_except(charge):
    try:
        await charge()
    except:  # noqa: E722
        return


async def inside_a_block_that_names_it(charge):
    with contextlib.suppress(Unknown), contextlib.suppress(Exception):
        await charge()


async def after_a_clause_that_raises_it_again(charge):
    with contextlib.suppress(Exception):
        try:
            await charge()
        except Unknown:
            raise
        except KeyError:
            return


async def in_a_function_that_is_defined_in_a_block_that_names_it(charge):
    with contextlib.suppress(Unknown):

        async def safely():
            with contextlib.suppress(Exception):
                await charge()

        await safely()


def without_source(clause):
    names = {"actonce": actonce}
    exec(f"async def catch(charge):\n try: await charge()\n except {clause}: pass", names)
    return names["catch"]


def charges_with(catch):
    charges = []

    @effect
    async def charge():
        charges.append(actonce.idempotency_key())
        raise actonce.SinkUnknown("no answer")

    agent = new_agent("shop", replay="exact", guard="available", on_doubt=None)

    @agent.task("pay", retries=0)
    async def pay(ctx, payload):
        await catch(charge)
        await charge()

    with Harness(agent, strict=True) as bot, pytest.raises(actonce.TaskFailed, match="EffectInDoubt"):
        bot.submit("pay").result(within="1h")
    return len(charges)


@pytest.mark.parametrize(
    "catch",
    [
        by_its_name,
        by_an_alias_in_a_tuple,
        by_an_attribute,
        by_isinstance,
        after_a_catch_all_that_raises_again,
        without_source("actonce.EffectInDoubt"),
    ],
)
def test_code_that_names_the_error_may_call_the_effect_again(catch):
    assert charges_with(catch) == 2


@pytest.mark.parametrize(
    "catch",
    [
        by_its_base,
        by_a_bare_except,
        inside_a_block_that_names_it,
        after_a_clause_that_raises_it_again,
        in_a_function_that_is_defined_in_a_block_that_names_it,
        without_source("Exception"),
    ],
)
def test_code_that_stops_the_error_under_another_name_may_not(catch):
    assert charges_with(catch) == 1
