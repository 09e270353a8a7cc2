"""A program for each guess of replay, in which that guess is wrong: see the table in `internals/replay.md`.

The tests named `test_<guess>_is_wrong_...` pin known limits, with the name from the table's first column. The others
show similar differences, which a replay does notice.
"""

import asyncio
import importlib
import sys
import threading
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from tests.simulation.replay.deploying import release
from tests.simulation.replay.outside import World, say_yes

from actonce import TaskFailed
from actonce.features.replay.records import Record
from actonce.integrations.effects import effect
from actonce.testing import Harness

STOPS = "stops"
ASKS_AGAIN = "asks again"
RUNTIME = Path(__file__).resolve().parents[3] / "runtime"


def test_each_guess_in_the_table_is_named_by_a_test_and_by_its_source_files() -> None:
    page = (RUNTIME / "docs/internals/replay.md").read_text()
    section = page.partition("\n## Guesses\n")[2].partition("\n## ")[0]
    _header, *rows = (line for line in section.splitlines() if line.startswith("| "))
    assert rows

    missing = []
    for row in rows:
        name, _guess, _wrong_for, files, _outcome = (cell.strip(" `") for cell in row.strip("|").split("|"))
        if not any(test.startswith(f"test_{name}_is_wrong_") for test in globals()):
            missing.append(f"{name} has no test")
        sources = {file: (RUNTIME / "actonce" / file).read_text() for file in files.split("`, `")}
        missing += [f"{name} is not in {file}" for file, source in sources.items() if f"`{name}`" not in source]
    assert missing == []


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


def outcome_of(task):
    if task.state == "held":
        return ASKS_AGAIN
    try:
        return task.result()
    except TaskFailed as failure:
        if "StepsChanged" not in str(failure):
            raise
        return STOPS


def replayed(job, payload=None, meanwhile=lambda bot: None):
    """The outcome of a handler that sleeps for an hour, and so runs twice."""
    with Harness(release(job)) as bot:
        task = bot.submit("job", payload)
        meanwhile(bot)
        bot.skip("2h")
        return outcome_of(task)


def approved(job, meanwhile, signal="approval"):
    """The outcome of a handler that gets one yes, after something has happened."""
    with Harness(release(job)) as bot:
        task = bot.submit("job")
        meanwhile(bot)
        say_yes(bot, task, signal)
        return outcome_of(task)


# Which record belongs to a call


def test_same_place_same_action_is_wrong_for_a_fresh_code(world):
    async def job(ctx, payload):
        code = world.fresh()
        await ctx.effect("mail", world.act, code)
        await ctx.sleep("1h")
        return f"sent {code}"

    assert replayed(job) == STOPS
    assert world.done == ["code-1"]


def test_a_parallel_loop_that_books_fewer_seats_stops(world):
    world.settings["seats"] = 3

    async def book(ctx):
        for _ in range(world["seats"]):
            await ctx.effect("book", world.act, "seat")

    async def job(ctx, payload):
        await asyncio.gather(book(ctx), ctx.step("look", asyncio.sleep, 1))
        await ctx.sleep("1h")
        return f"booked {world['seats']}"

    assert replayed(job, meanwhile=lambda bot: world.settings.update(seats=1)) == STOPS
    assert world.done == ["seat"] * 3


def test_a_fresh_code_beside_a_frameworks_run_context_stops(world):
    @effect
    async def mail(code, config):
        world.done.append(code)

    async def job(ctx, payload):
        code = world.fresh()
        await mail(code, {"configurable": {}})
        await ctx.sleep("1h")
        return f"sent {code}"

    assert replayed(job) == STOPS
    assert world.done == ["code-1"]


# Whether a post still says the same


def test_a_fresh_voucher_in_an_except_block_stops(world):
    async def ship():
        raise ConnectionError

    async def job(ctx, payload):
        try:
            await ctx.step("ship", ship)
        except ConnectionError:
            code = world.fresh()
            await ctx.post("out", f"Sorry. Here is a voucher: {code}")
            if code == "code-1":
                raise
        return f"sent {code}"

    with Harness(release(job)) as bot:
        assert outcome_of(bot.submit("job")) == STOPS
        assert bot.posts() == ["Sorry. Here is a voucher: code-1"]


@pytest.mark.parametrize(("price", "expected"), [("1.250.000", "1.250.000"), ("1.950.000", ASKS_AGAIN)])
def test_an_old_approval_event_is_compared_by_all_its_words(world, monkeypatch, price, expected):
    """The record lacks the text of its approval event, as one of release 0.5.0 does."""
    world.settings["price"] = "1.250.000"
    pack = Record.pack
    monkeypatch.setattr(Record, "pack", lambda record: pack(replace(record, shown="")))

    async def job(ctx, payload):
        ctx.emit({"type": "approval", "question": f"Pay Rp {world['price']}?"})
        await ctx.wait_for("approval")
        return world["price"]

    assert approved(job, lambda bot: world.deploy(bot, price=price)) == expected


def asking(world, signal="approval"):
    async def job(ctx, payload):
        await ctx.post("out", f"Book for {world['price']}?")
        await ctx.wait_for(signal)
        await ctx.effect("book", world.act, "book")
        return world["price"]

    return job


def test_approval_is_named_approval_is_wrong_for_a_signal_named_confirm(world):
    assert approved(asking(world), lambda bot: world.deploy(bot, price=700)) == ASKS_AGAIN
    assert approved(asking(world, "confirm"), lambda bot: world.deploy(bot, price=950), "confirm") == STOPS


def test_a_delivery_that_is_postponed_as_the_clock_moves_is_asked_again(world):
    world.settings["price"] = "2031-05-01"

    def a_day_later(bot):
        bot.skip("1d")
        world.deploy(bot, price="2031-05-02")

    assert approved(asking(world), a_day_later) == ASKS_AGAIN


def test_a_price_of_two_digits_is_asked_again(world):
    world.settings["price"] = 40

    async def job(ctx, payload):
        await ctx.post("out", f"Book for {world['price']}?")
        await ctx.wait_for("approval")
        await ctx.effect("charge", world.act, world["price"])
        return world["price"]

    assert approved(job, lambda bot: world.settings.update(price=45)) == ASKS_AGAIN
    assert approved(job, lambda bot: world.settings.update(price=450)) in (STOPS, ASKS_AGAIN)


def test_a_charge_of_twice_an_unseen_price_stops(world):
    async def job(ctx, payload):
        await ctx.post("out", f"Each night costs {world['price']}.")
        await ctx.post("out", "Book two nights?")
        await ctx.wait_for("approval")
        await ctx.effect("charge", world.act, 2 * world["price"])
        return 2 * world["price"]

    assert approved(job, lambda bot: world.deploy(bot, price=950)) == STOPS


def test_another_name_in_a_chats_text_is_asked_again(world):
    world.settings["text"] = "ann"

    async def job(ctx, message):
        ctx.emit(f"I will delete the account of {world['text']}.\nShall I?")
        await ctx.wait_for("approval")
        await ctx.effect("delete", world.act, world["text"])
        return world["text"]

    agent = release(job, conversation=lambda message: "ada")
    agent.chat("job")
    with Harness(agent) as bot:
        task = bot.submit("job", {"chat": "ada", "text": "hello"})
        world.deploy(bot, text="bob")
        say_yes(bot, task)
        assert outcome_of(task) == ASKS_AGAIN


# Which changes of a step are made again


def changing(make, change, read):
    async def job(ctx, payload):
        target = make()
        await ctx.step("change", change, target)
        await ctx.sleep("1h")
        return read(target)

    return job


def pay(account):
    account.is_paid = True


ACCOUNTS = """
import threading

class Account:
    def __init__(self):
        self.is_paid = False
        self.lock = threading.Lock()
"""


def test_licence_marks_a_library_is_wrong_for_the_apps_own_package(tmp_path, monkeypatch):
    def is_paid_after_a_replay(package, metadata):
        site = tmp_path / package
        (site / f"{package}-1.0.dist-info").mkdir(parents=True)
        (site / f"{package}-1.0.dist-info/RECORD").write_text(f"{package}.py,sha256=0,1\n")
        (site / f"{package}-1.0.dist-info/METADATA").write_text(metadata)
        (site / f"{package}.py").write_text(ACCOUNTS)
        monkeypatch.syspath_prepend(site)
        try:
            return replayed(changing(importlib.import_module(package).Account, pay, lambda one: one.is_paid))
        finally:
            del sys.modules[package]

    assert is_paid_after_a_replay("guessed_own_accounts", "") is True
    assert is_paid_after_a_replay("guessed_licensed_accounts", "License: MIT\n") == STOPS


class LawFirmClient:
    is_paid = False

    def close(self):
        """Close the client's file."""


class Booking:
    is_paid = False

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass


@pytest.mark.parametrize("cls", [LawFirmClient, Booking])
def test_closable_is_a_connection_is_wrong_for_a_booking_or_a_law_firms_client(cls):
    job = changing(lambda: [cls()], lambda accounts: pay(accounts[0]), lambda accounts: accounts[0].is_paid)
    assert replayed(job) == STOPS


class Secret:
    """Of a party game."""

    is_paid = False


def test_secret_is_a_credential_is_wrong_for_the_secret_of_a_game():
    assert replayed(changing(Secret, pay, lambda secret: secret.is_paid)) == STOPS


@dataclass
class Account:
    balance: int = 0
    _hold: object = None

    def deposit(self):
        self.balance += 5


def put_on_hold(account):
    account._hold = threading.Event()


def test_a_hold_in_a_private_attribute_of_an_account_stops():
    assert replayed(changing(Account, put_on_hold, lambda one: "held" if one._hold else "free")) == STOPS


def test_a_balance_of_ten_digits_is_not_overwritten(world):
    job = changing(lambda: Account(world["price"]), Account.deposit, lambda account: account.balance)
    assert replayed(job, meanwhile=lambda bot: world.settings.update(price=1_000_000_000)) == STOPS
    assert replayed(job, meanwhile=lambda bot: world.settings.update(price=2_000_000_000)) == STOPS


def test_a_methods_object_that_holds_another_balance_stops(world):
    async def job(ctx, payload):
        account = Account(world["price"])
        await ctx.step("deposit", account.deposit)
        await ctx.sleep("1h")
        return account.balance

    assert replayed(job, meanwhile=lambda bot: world.settings.update(price=700)) == STOPS


BASKET = []


def test_global_outlives_the_run_is_wrong_after_a_restart():
    def restart(bot):
        assert BASKET == ["tea"]
        BASKET.clear()
        bot.crash()

    job = changing(lambda: BASKET, lambda basket: basket.append("tea"), list)
    assert replayed(job, meanwhile=restart) == STOPS


ORDERS = {"open": {}}


def add_order(orders):
    orders["open"]["tea"] = 2


@pytest.mark.parametrize("is_cache", [False, True])
def test_global_outlives_the_run_is_wrong_for_a_dict_unless_it_may_differ(is_cache):
    def restart(bot):
        ORDERS["open"].pop("tea")
        bot.crash()

    async def job(ctx, payload):
        with ctx.may_differ() if is_cache else nullcontext():
            await ctx.step("change", add_order, ORDERS)
        await ctx.sleep("1h")
        return "done"

    assert (replayed(job, meanwhile=restart) == STOPS) is not is_cache
