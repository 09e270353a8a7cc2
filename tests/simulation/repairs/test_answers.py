"""What `--same`, `--unrelated` and `--repeat` mean, and for how long. The bank's books judge each test."""

from contextlib import contextmanager
from textwrap import indent

import pytest
from tests.simulation.repairs.commands import commands_in, error_of, follow, load_module

from actonce import PayloadInvalid, WrongState
from actonce.core.filters import error_group
from actonce.testing import Harness

SOURCE = """
from actonce import *

agent = Agent("payables")

async def pay(order, key=None):
    if order in BOOKS.blocked:
        raise SinkRefused("blocked", permanent=True)
    BOOKS.paid.append(order)
    return f"receipt {{len(BOOKS.paid)}}"

async def check(place):
    if place in BOOKS.bugs:
        raise NonRetryable(place)

async def in_step(ctx, order):
    return await ctx.post("bank", order)

for name in ("bank", "spare", "mail"):
    agent.sink(name, CallableSink(pay))
for name in ("pay", "transfer"):
    agent.task(name)(in_step)

@agent.task("invoice", on_changed={policy!r})
async def invoice(ctx, _):
    receipt = None
{body}
    await ctx.step("book", check, "book")
    await ctx.sleep("1h")
    await ctx.step("file", check, "file")
    return receipt
"""


class Books:
    """A task that has failed at "book" after the first body, and the bank that it pays through."""

    def __init__(self, folder, *, blocked=(), bugs=("book",), policy="fail"):
        self.paid, self.blocked, self.bugs = [], list(blocked), list(bugs)
        self._folder = folder
        self._policy = policy

    def agent(self, body):
        module = load_module(self._folder, SOURCE.format(body=indent(body, "    "), policy=self._policy))
        module.BOOKS = self
        return module.agent

    @contextmanager
    def after(self, body):
        agent = self.agent(body)
        with Harness(agent, sinks=agent.sinks) as self.bot:
            task = self.bot.submit("invoice", key=1)
            self.bugs[:1] = self.blocked[:] = []
            yield task

    def deploy(self, body):
        self.bot.deploy(self.agent(body))


POST = 'receipt = await ctx.post("bank", "ann")'
EFFECT = 'receipt = await ctx.effect("pay", pay, "ann")'
IN_STEP = 'receipt = await ctx.step("pay", in_step, ctx, "ann")'
CHILD = 'receipt = await ctx.gather(await ctx.spawn("pay", "ann"))'
OTHER_FORMS = {
    "post to effect": (POST, EFFECT.replace("ann", "Ann")),
    "effect to post": (EFFECT, POST.replace("ann", "Ann")),
    "effect": (EFFECT, 'receipt = await ctx.effect("transfer", pay, "Ann")'),
    "key": (POST.replace(")", ", key=1)"), POST.replace('"ann")', '"Ann", key=2)')),
    "step": (IN_STEP, IN_STEP.replace('"pay"', '"transfer"').replace("ann", "Ann")),
    "child": (CHILD, CHILD.replace("pay", "transfer").replace("ann", "Ann")),
}


@pytest.mark.parametrize("answer", ["same", "unrelated"])
@pytest.mark.parametrize("form", OTHER_FORMS)
def test_an_answer_decides_whether_the_new_action_goes_out_and_outlasts_a_replay(form, answer, tmp_path):
    old, new = OTHER_FORMS[form]
    books = Books(tmp_path)
    with books.after(old) as task:
        books.deploy(new)
        task.retry()
        error = error_of(task)
        assert ('"ann"' in error, '"Ann"' in error, books.paid) == (True, True, ["ann"])
        [same, unrelated] = commands_in(error)
        task.retry(**(same if answer == "same" else unrelated))
        receipt = task.result(within="2h")
    assert books.paid == (["ann"] if answer == "same" else ["ann", "Ann"])
    assert f"receipt {len(books.paid)}" in receipt


def test_accepting_differences_does_not_let_a_renamed_payment_through(tmp_path):
    books = Books(tmp_path)
    with books.after(EFFECT) as task:
        books.deploy(EFFECT.replace('"pay"', '"transfer"'))
        task.retry(accept_differences=True)
        assert "--same" in error_of(task)
    assert books.paid == ["ann"]


def test_an_id_answers_only_for_the_action_that_was_shown(tmp_path):
    books = Books(tmp_path)
    with books.after(EFFECT) as task:
        books.deploy('await ctx.post("mail", "hello")\nawait ctx.effect("transfer", pay, "Ann")')
        task.retry()
        task.retry(unrelated=["invoice/1/pay#0"])
        assert (books.paid, '"Ann"' in error_of(task)) == (["ann", "hello"], True)
        task.retry(same=["invoice/1/pay#0"])
        task.result(within="2h")
    assert books.paid == ["ann", "hello"]


def test_a_name_answers_for_a_whole_loop_and_does_not_swallow_a_new_item(tmp_path):
    loop = "for vendor in {}:\n    await ctx.effect(Effect({!r}, key=vendor), pay, vendor + {!r})"
    vendors = [f"v{number}" for number in range(20)]
    books = Books(tmp_path)
    with books.after(loop.format(vendors, "pay", "")) as task:
        books.deploy(loop.format([*reversed(vendors), "new"], "transfer", "!"))
        task.retry()
        task.retry(same="pay")
        assert '"new!"' in error_of(task)
        task.retry(unrelated="pay")
        task.result(within="2h")
    assert books.paid == [*vendors, "new!"]


def test_same_before_any_stop_does_not_swallow_another_action(tmp_path):
    books = Books(tmp_path)
    with books.after(EFFECT) as task:
        books.deploy('await ctx.post("mail", "hello")\nawait ctx.effect("transfer", pay, "Ann")')
        task.retry(same="pay")
        assert '"hello"' in error_of(task)
    assert books.paid == ["ann"]


def test_a_ruling_does_not_excuse_a_later_deploy_once_its_action_was_reached(tmp_path):
    with_mail = 'await ctx.post("mail", "hello")\n' + EFFECT
    books = Books(tmp_path, bugs=["book", "file"])
    with books.after(EFFECT) as task:
        books.deploy(with_mail)
        task.retry(unrelated="pay")
        assert "NonRetryable: file" in error_of(task)
        books.deploy(with_mail.replace('"pay"', '"transfer"'))
        task.retry()
        assert "--same" in error_of(task)
    assert books.paid == ["ann", "hello"]


@pytest.mark.parametrize("body", [POST, EFFECT, IN_STEP, CHILD])
def test_the_printed_repeat_pays_once_more_and_a_later_change_stops_again(body, tmp_path):
    priced = body.replace('"ann"', '["ann", EUROS]')
    books = Books(tmp_path, bugs=["book", "file"])
    with books.after("EUROS = 300\n" + priced) as task:
        books.deploy("EUROS = 400\n" + priced)
        task.retry(from_step="pay" if body is IN_STEP else None)
        [_accept, repeat] = commands_in(error_of(task))
        task.retry(**repeat)
        assert "NonRetryable: file" in error_of(task)
        books.deploy("EUROS = 500\n" + priced)
        task.retry(from_step="pay" if body is IN_STEP else None)
        assert "with other input" in error_of(task)
    assert books.paid == [["ann", 300], ["ann", 400]]


@pytest.mark.parametrize("flags", [{}, {"accept_differences": True}])
def test_a_refused_post_never_goes_out_with_its_old_body(flags, tmp_path):
    body = 'with ctx.may_differ():\n    await ctx.post("bank", BOOKS.account)'
    books = Books(tmp_path, blocked=["old"], bugs=[])
    books.account = "old"
    with books.after(body) as task:
        books.account = "new"
        task.retry(**flags)
        assert (commands_in(error_of(task)), books.paid) == ([{"repeat": ["invoice/1/#1"]}], [])
        follow(task)
    assert books.paid == ["new"]


@pytest.mark.parametrize(("answer", "paid"), [("same", ["spare"]), ("unrelated", ["spare", "ann"])])
def test_a_fallback_outside_the_except_block_is_not_paid_again_unasked(answer, paid, tmp_path):
    body = f'try:\n    {POST}\nexcept EffectFailed:\n    pass\nif not receipt:\n    await ctx.post("spare", "spare")'
    books = Books(tmp_path, blocked=["ann"])
    with books.after(body) as task:
        task.retry()
        assert ("StepsChanged" in error_of(task), books.paid) == (True, ["spare"])
        task.retry(**{answer: "spare"})
        task.result(within="2h")
    assert books.paid == paid


@pytest.mark.parametrize("policy", ["adapt", "hold"])
def test_no_policy_lets_a_renamed_step_pay_again(policy, tmp_path):
    books = Books(tmp_path, bugs=[], policy=policy)
    with books.after(IN_STEP) as task:
        books.deploy(IN_STEP.replace('"pay"', '"transfer"'))
        books.bot.skip("2h")
        assert task.state != "running"
    assert books.paid == ["ann"]


def test_one_answer_does_not_cover_branches_that_look_alike(tmp_path):
    body = """import asyncio
async def settle(vendor):
    await ctx.effect({!r}, pay, vendor.name)
await asyncio.gather(*[settle(type("Vendor", (), dict(name=name))()) for name in {}])"""
    books = Books(tmp_path)
    with books.after(body.format("pay", ["ann"])) as task:
        books.deploy(body.format("transfer", ["dan", "Ann"]))
        task.retry()
        assert '"dan"' in error_of(task)
        task.retry(unrelated="invoice/1/pay#0")
        assert '"Ann"' in error_of(task)
    assert "Ann" not in books.paid


def test_an_answer_is_asked_for_again_if_the_input_has_changed_and_then_holds_whatever_the_input(tmp_path):
    books = Books(tmp_path)
    books.clock = iter(range(100))
    with books.after(EFFECT) as task:
        books.deploy('await ctx.effect("transfer", pay, next(BOOKS.clock))')
        task.retry()
        task.retry(unrelated="invoice/1/pay#0")
        assert ("StepsChanged" in error_of(task), books.paid) == (True, ["ann"])
        task.retry(unrelated="invoice/1/pay#0")
        assert books.paid == ["ann", 2]


def test_an_answer_by_name_ends_when_the_task_fails_for_another_reason(tmp_path):
    mail = 'await ctx.post("mail", "hello")\nawait ctx.step("early", check, "early")\n'
    books = Books(tmp_path, bugs=["book", "early"])
    with books.after(EFFECT) as task:
        books.deploy(mail + EFFECT)
        task.retry(unrelated="pay")
        assert "NonRetryable: early" in error_of(task)
        books.bugs.clear()
        books.deploy(mail + EFFECT.replace('"pay"', '"transfer"'))
        task.retry()
        assert "--same" in error_of(task)
    assert books.paid == ["ann", "hello"]


@pytest.mark.parametrize(
    "new",
    ['for name in "ab":\n    await ctx.effect("transfer", pay, name)', 'await ctx.effect("transfer", pay, "b")'],
    ids=["renamed loop", "one removed and one renamed"],
)
def test_the_first_command_ends_a_task_with_several_finished_effects(new, tmp_path):
    books = Books(tmp_path)
    with books.after('for name in "ab":\n    await ctx.effect("pay", pay, name)') as task:
        books.deploy(new)
        task.retry()
        follow(task)
    assert books.paid == ["a", "b"]


def test_an_accepted_difference_does_not_shift_a_loop_into_a_second_payment(tmp_path):
    body = 'for place, name in enumerate(BOOKS.vendors):\n    await ctx.post("bank", name, key=place)'
    books = Books(tmp_path)
    books.vendors = ["ann", "bob"]
    with books.after(body) as task:
        books.vendors.insert(0, "cem")
        task.retry(accept_differences=True)
        assert "StepsChanged" in error_of(task)
    assert books.paid == ["ann", "bob"]


def test_a_post_inside_a_refused_effect_is_not_paid_again(tmp_path):
    body = """async def both():
    await ctx.post("bank", ["ann", MEMO])
    await pay("fee")
MEMO = {!r}
await ctx.effect("both", lambda: both())"""
    books = Books(tmp_path, blocked=["fee"], bugs=[])
    with books.after(body.format("old")) as task:
        books.deploy(body.format("new"))
        task.retry()
        books.bot.skip("2h")
        assert task.state != "done"
    assert books.paid == [["ann", "old"]]


def test_an_error_hides_secrets_and_the_log_has_no_input(tmp_path, caplog):
    books = Books(tmp_path)
    with books.after('await ctx.effect("pay", pay, dict(to="ann", api_key="hunter2"))') as task:
        books.deploy('await ctx.effect("transfer", pay, dict(to="ann", api_key="hunter2"))')
        task.retry()
        error = error_of(task)
    assert ('"ann"' in error, "hunter2" in error, '"ann"' in caplog.text) == (True, False, False)


def test_stops_of_one_cause_fall_into_one_group_whatever_their_input(tmp_path):
    groups = set()
    for name in ("ann", "bob"):
        books = Books(tmp_path)
        with books.after(EFFECT.replace("ann", name)) as task:
            books.deploy(EFFECT.replace("ann", name).replace('"pay"', '"transfer"'))
            task.retry()
            groups.add(error_group(error_of(task).partition("failed: ")[2]))
    assert len(groups) == 1


def test_a_wrong_answer_is_refused_and_changes_nothing(tmp_path):
    books = Books(tmp_path)
    with books.after(POST) as task:
        with pytest.raises(WrongState, match="no finished side effect 'bnak'; it has: 'invoice/1/#1'"):
            task.retry(same="bnak")
        with pytest.raises(PayloadInvalid, match="both"):
            task.retry(same="bank", unrelated="invoice/1/#1")
        with pytest.raises(PayloadInvalid, match="both"):
            task.retry(same="bank", repeat=["invoice/1/#1"])
        assert "NonRetryable: book" in error_of(task)
        books.deploy(CHILD)
        task.retry()
        assert commands_in(error_of(task)) == [{"unrelated": ["invoice/1/#1"]}]
        with pytest.raises(WrongState, match="cannot stand for a new child"):
            task.retry(same="bank")
