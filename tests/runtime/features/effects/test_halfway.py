"""A function that fails after its first write: `atomic=False`, the detector's warning, and the calls in `explain`."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.cli.asking import Asked

from actonce import ConfigError, Effect, Replica, SinkRefused, idempotency_key
from actonce.facade.status.reporting import explain
from actonce.features.detector.attempt import warn_once
from actonce.features.effects.pauses import FAILED_CALLS_MAX
from actonce.testing import Harness


def shop(effect, function, **modes):
    agent = new_agent("shop", **modes)

    @agent.task("refund")
    async def refund(ctx, _):
        try:
            return await ctx.effect(effect, function)
        except Exception as error:
            return type(error).__name__

    return agent


def failing(calls, *errors):
    async def refund():
        calls.append(idempotency_key())
        if len(calls) <= len(errors):
            raise errors[len(calls) - 1]
        return "refunded"

    return refund


def failed_calls(bot, task):
    return [line for line in explain(bot._replica.engine, task.id)["story"] if "made a call of" in line]


def test_a_refused_connection_pauses_the_task():
    calls = []
    with Harness(shop(Effect("refund", atomic=False), failing(calls, ConnectionRefusedError("no log")))) as bot:
        task = bot.submit("refund")
        bot.skip("1h")
        task.resolve("posted", result="by hand")
        assert (task.result(), len(calls)) == ("by hand", 1)


@pytest.mark.parametrize(
    ("rule", "options", "error", "told", "count"),
    [
        ("skip", {}, ConnectionRefusedError(), "ConnectionRefusedError", 1),
        ("repeat", {}, ConnectionRefusedError(), "refunded", 2),
        *((rule, {"refusals": KeyError}, KeyError(), "KeyError", 1) for rule in ("pause", "skip", "repeat")),
        *((rule, {}, SinkRefused("busy"), "refunded", 2) for rule in ("pause", "skip", "repeat")),
        *((rule, {"dedupe_window": "1h"}, ValueError(), "refunded", 2) for rule in ("pause", "repeat")),
    ],
)
def test_only_a_declaration_settles_an_error(rule, options, error, told, count):
    calls = []
    with Harness(shop(Effect("refund", atomic=False, **options), failing(calls, error), on_doubt=rule)) as bot:
        assert (bot.submit("refund").result(within="1h"), len(calls), len(set(calls))) == (told, count, 1)


def test_a_lookup_is_refused():
    with pytest.raises(ConfigError, match="give each write its own effect"):
        Effect("refund", atomic=False, lookup=lambda key: None)


@pytest.mark.parametrize(("count", "error"), [(0, None), (3, ConnectionRefusedError), (12, TimeoutError)])
def test_explain_shows_the_error_of_each_call_up_to_a_limit(count, error):
    errors = [error(f"outage {number}") for number in range(count)]
    with Harness(shop(Effect("refund", dedupe_window="1d", timeout=1), failing([], *errors))) as bot:
        task = bot.submit("refund")
        assert task.result(within="1h") == "refunded"
        for line, raised in zip(failed_calls(bot, task), errors[:FAILED_CALLS_MAX], strict=True):
            assert f"{error.__name__}: {raised}" in line


@dataclass
class Refund:
    id: int


in_worker = new_agent("shop")


@in_worker.task("refund", executor="process")
async def refund_in_worker(ctx, _):
    async def refund():
        raise ConnectionRefusedError("no log")

    return await ctx.effect(Effect("refund", atomic=False, returns=Refund), refund)


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_refused_connection_in_a_worker_process_is_a_doubt_that_takes_only_a_fitting_result(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("actonce.server.http.routes.effects.CHECK_S", 14)
    async with Replica(in_worker, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        handle = await replica.submit("refund", None)
        with anyio.fail_after(60):
            while not (rows := await Asked(replica).json("doubts", "list")):
                await anyio.lowlevel.checkpoint()
        assert rows[0]["error"] == "ConnectionRefusedError: no log"
        resolve = ("doubts", "resolve", rows[0]["effect"], "--posted", "--result")
        assert "was not taken" in (await Asked(replica)(*resolve, '"seven"')).stderr
        await Asked(replica)(*resolve, '{"id": 7}')
        assert await handle.result(60) == {"id": 7}


def store(*transactions):
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE refunds (id)")
        for rows in transactions:
            with database:
                for row in rows:
                    database.execute("INSERT INTO refunds VALUES (?)", (row,))
            database.execute("SELECT * FROM refunds")


def one_transaction():
    store("ab")


def two_transactions():
    store("a", "b")


async def two_connections():
    store("a")
    await anyio.lowlevel.checkpoint()
    store("b")


def allowed():
    store("a")
    store("b")  # replay: ok


@pytest.mark.parametrize(
    ("function", "atomic", "strict", "warnings"),
    [
        (two_transactions, True, True, 1),
        (two_connections, True, True, 1),
        (lambda: two_connections(), True, True, 1),
        (two_transactions, False, True, 0),
        (two_transactions, True, False, 0),
        (one_transaction, True, True, 0),
        (allowed, True, True, 0),
    ],
)
def test_the_detector_warns_once_of_a_second_write(function, atomic, strict, warnings, caplog):
    warn_once.cache_clear()
    with Harness(shop(Effect("refund", atomic=atomic), function), strict=strict) as bot:
        assert [bot.submit("refund").result() for _ in range(2)] == [None, None]
    assert caplog.text.count("declare `atomic=False`") == warnings


def test_the_detector_watches_the_effect_of_a_sync_handler(caplog):
    warn_once.cache_clear()
    agent = new_agent("shop")
    agent.task("refund")(lambda ctx, _: ctx.effect(Effect("refund", atomic=True), two_transactions))
    with Harness(agent, strict=True) as bot:
        bot.submit("refund").result()
    assert "effect 'refund' writes again" in caplog.text
