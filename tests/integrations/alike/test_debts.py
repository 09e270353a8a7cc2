"""In every adapter, no new action goes out while an earlier one that it could replace is unaccounted for."""

import asyncio
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace
from uuid import uuid4

import pytest
from tests.integrations.alike.assistants import assistant, each_framework
from tests.integrations.alike.bank import PEOPLE, RECEIPTS, Bank, assert_stopped, result_of, running
from tests.integrations.alike.frameworks import pydantic_ai
from tests.marks import require
from tests.simulation.repairs.commands import commands_in, error_of

from actonce import TaskFailed, current_context
from actonce.features.replay.debts import Debts

pytestmark = pytest.mark.slow


@pytest.fixture
def bank():
    return Bank()


@each_framework
def test_a_tool_that_gathers_payments_pays_each_once(bank, framework, caplog):
    assert result_of(assistant(framework, lambda: bank.serve_all(bank.pay)), "after effect pay#2") == str(RECEIPTS)
    assert bank.paid == PEOPLE
    assert "left it out" not in caplog.text


def paying_with_notes(bank, block=nullcontext):
    async def work():
        with block():
            return [await bank.pay(person, bank.other_word()) for person in PEOPLE]

    return work


@each_framework
def test_other_arguments_stop_at_once_and_an_operator_can_accept_them(bank, framework):
    pay_all = paying_with_notes(bank)
    lasted_s = []

    async def work():
        now = asyncio.get_running_loop().time
        began_s = now()
        try:
            return await pay_all()
        finally:
            lasted_s.append(now() - began_s)

    with running(assistant(framework, work)) as bot:
        bot.crash(at="after effect pay#2")
        task = bot.submit("work", "Pay.")
        assert_stopped(task, "ctx.may_differ")
        assert lasted_s[-1] < 1
        task.retry()
        assert_stopped(task, "--accept-differences")
        task.retry(accept_differences=True)
        assert task.result() == str(RECEIPTS)
    assert bank.paid == PEOPLE


@each_framework
def test_arguments_that_may_differ_are_matched_by_order(bank, framework):
    work = paying_with_notes(bank, lambda: current_context().may_differ())
    assert result_of(assistant(framework, work), "after effect pay#2") == str(RECEIPTS)
    assert bank.paid == PEOPLE


@each_framework
def test_parallel_arguments_that_may_differ_are_matched_by_branch(bank, framework):
    async def pay(person):
        with current_context().may_differ():
            return await bank.pay(person, bank.other_word())

    assert result_of(assistant(framework, lambda: bank.serve_all(pay)), "after effect pay#2") == str(RECEIPTS)
    assert bank.paid == PEOPLE


@each_framework
def test_a_payment_that_is_left_out_stops_unless_it_may_differ(bank, framework):
    async def work():
        return "paid before" if bank.paid else await bank.pay("ann")

    async def excused():
        with current_context().may_differ():
            return await work()

    with pytest.raises(TaskFailed, match=r"StepsChanged.*ctx\.may_differ"):
        result_of(assistant(framework, work), "after effect pay")
    bank.paid.clear()
    assert result_of(assistant(framework, excused), "after effect pay") == "paid before"


@each_framework
@pytest.mark.parametrize("is_left_out", [False, True])
def test_a_finished_run_stops_the_task_only_if_it_is_left_out(bank, framework, is_left_out):
    answer = assistant(framework, lambda: bank.pay("ann"))

    async def work(text):
        if not (is_left_out and bank.paid):
            await answer(text)
        bank.fail_once()

    with pytest.raises(TaskFailed, match="StepsChanged") if is_left_out else nullcontext():
        result_of(work)


def test_a_parallel_run_with_a_fresh_id_does_not_start_over(bank):
    loop = require("tests.integrations.parallel.with_pydantic_ai")
    services = require("tests.integrations.parallel.services").services
    services.reset(failing_call=2)
    clerk = loop.define("clerk", tools=[loop.pay])

    async def work(_):
        return (await asyncio.create_task(clerk.run("ann", deps={"request": str(uuid4())}))).output

    with running(work) as bot:
        assert_stopped(bot.submit("work"), "ctx.uuid")
    assert services.receipts == ["ann-0"]


def test_runs_of_the_main_flow_that_change_places_stop(bank):
    async def work(_):
        for person in ["bob", "ann"] if bank.paid else ["ann", "bob"]:
            await assistant(pydantic_ai, partial(bank.pay, person))(person)
            bank.fail_once()

    with running(work) as bot:
        assert_stopped(bot.submit("work"), "other input")
    assert bank.paid == ["ann"]


def test_a_run_may_pass_a_nameless_branch_that_waits_for_its_semaphore(bank):
    async def work(_):
        places = asyncio.Semaphore(1)

        async def serve(job):
            await bank.look_up(job.person)
            async with places:
                return await assistant(pydantic_ai, partial(bank.pay, job.person))(job.person)

        return await asyncio.gather(*(serve(SimpleNamespace(person=person)) for person in PEOPLE))

    assert result_of(work, "after effect pay") == RECEIPTS
    assert sorted(bank.paid) == PEOPLE


def varying_run(bank):
    answer = assistant(pydantic_ai, lambda: bank.pay("ann"))

    async def work(_):
        await current_context().step("plan", str)
        await asyncio.create_task(answer(bank.other_word()))
        bank.fail_once()

    return work


@pytest.mark.parametrize(("answer", "paid"), [("same", ["ann"]), ("unrelated", ["ann", "ann"])])
@pytest.mark.parametrize("retry", [{"accept_differences": True}, {"from_step": "plan"}], ids=["acceptance", "rewind"])
def test_a_run_that_would_start_over_stops_until_an_operator_allows_it(bank, retry, answer, paid):
    with running(varying_run(bank)) as bot:
        task = bot.submit("work")
        assert_stopped(task, "ctx.uuid")
        task.retry()
        assert_stopped(task, "would start over")
        task.retry(**retry)
        assert_stopped(task, "before a new effect")
        assert bank.paid == ["ann"]
        task.retry(**{answer: "pay"})
        task.result()
    assert bank.paid == paid


@each_framework
def test_a_retry_from_an_earlier_step_needs_one_answer_at_most_and_pays_once(bank, framework):
    answer = assistant(framework, lambda: bank.pay("ann"))

    async def work(_):
        await current_context().step("plan", str)
        await answer("Pay.")
        bank.fail_once()

    with running(work, retries=0) as bot:
        task = bot.submit("work")
        task.retry(from_step="plan")
        if error := error_of(task):
            task.retry(**commands_in(error)[0])
        task.result()
    assert bank.paid == ["ann"]


def test_a_missing_run_that_holds_nothing_back_is_caught(bank, bug_patch):
    bug_patch.setattr(Debts, "replaced_by", lambda *_: ())
    with running(varying_run(bank)) as bot:
        bot.submit("work")
    assert bank.paid == ["ann", "ann"]
