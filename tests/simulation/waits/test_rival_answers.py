"""Of a yes and a no that two replicas accept at the same time, only the sender whose answer has counted is told so."""

import asyncio
from functools import partial

import pytest
from tests.runtime.harness import run
from tests.simulation.voters import Voters

from actonce import NotSettled, WrongState
from actonce.features.waits.rival_answers import RivalAnswers


async def one_approval(ctx, mesh):
    await ctx.post("out", "Refund?")
    answer = await ctx.wait_for("approval")
    await ctx.sleep("3s")
    return answer


async def ends_at_once(ctx, mesh):
    await ctx.post("out", "Refund?")
    return await ctx.wait_for("approval")


async def two_votes(ctx, mesh):
    await ctx.post("out", "Refund?")
    return sorted(await asyncio.gather(ctx.wait_for("approval"), ctx.wait_for("approval")))


async def asked(handler, names="abc", seed=1):
    mesh = Voters(handler, names, seed=seed)
    await (mesh.open() if len(names) > 2 else mesh.form())
    task = mesh.begin()
    await mesh.sure(lambda: all(engine.ledger.task(task).current_wait for engine in mesh.live()))
    return mesh, task


def question_of(mesh, task):
    engine = mesh.engine("a")
    (wait,) = engine.ledger.task(task).current_wait.waits
    return engine.signals.answers(task, "approval").id_of(wait.since_ms)


async def answer_at_once(mesh, task, answers, question=None):
    """Send each replica its answer in the same instant, and return the replies in that order."""
    send = partial(mesh.signal, task=task, signal="approval", question=question)
    replies = [send(name, value=value, key=f"sent at {name}") for name, value in answers.items()]
    await mesh.sure(lambda: all(replies), 15)
    return [reply for (reply,) in replies]


async def check_one_winner(handler, names, yes_at, no_at, has_id, seed=1):
    mesh, task = await asked(handler, names, seed)
    question = question_of(mesh, task) if has_id else None
    to_yes, to_no = await answer_at_once(mesh, task, {yes_at: True, no_at: False}, question)
    is_approved = await mesh.result(task)
    to_winner, to_loser = (to_yes, to_no) if is_approved else (to_no, to_yes)
    assert to_winner is True
    assert isinstance(to_loser, WrongState), "the loser is told that its answer has counted"


@pytest.mark.parametrize("has_id", [False, True], ids=["plain", "with-id"])
@pytest.mark.parametrize("handler", [one_approval, ends_at_once])
@pytest.mark.parametrize(("names", "yes_at", "no_at"), [("ab", "a", "b"), ("abc", "b", "c"), ("abc", "c", "a")])
def test_the_loser_is_refused(handler, names, yes_at, no_at, has_id):
    run(check_one_winner, handler, names, yes_at, no_at, has_id)


@pytest.mark.seeds(quick=[2], soak=range(3, 40))
def test_the_loser_is_refused_whatever_the_timing(seed):
    run(check_one_winner, one_approval, "abc", "abc"[seed % 3], "bca"[seed % 3], seed % 2 == 0, seed)


def test_a_reply_that_ignores_rivals_is_caught(bug_patch):
    bug_patch.setattr(RivalAnswers, "_decide", lambda self, contest: contest.confirm())
    with pytest.raises(AssertionError, match="the loser is told"):
        run(check_one_winner, one_approval, "abc", "b", "c", False)


@pytest.mark.parametrize("has_id", [False, True], ids=["with-key", "with-id"])
def test_the_loser_is_refused_again_when_it_repeats_its_answer(has_id):
    async def scenario():
        mesh, task = await asked(one_approval)
        question = question_of(mesh, task) if has_id else None
        answers = {"b": True, "c": False}
        first = await answer_at_once(mesh, task, answers, question)
        again = await answer_at_once(mesh, task, answers, question)
        assert [isinstance(reply, WrongState) for reply in again] == [reply is not True for reply in first]
        assert again.count(False) == 1

    run(scenario)


def test_equal_answers_both_count():
    async def scenario():
        mesh, task = await asked(one_approval)
        assert await answer_at_once(mesh, task, {"b": True, "c": True}) == [True, True]

    run(scenario)


def test_a_task_that_collects_two_answers_takes_both():
    async def scenario():
        mesh, task = await asked(two_votes)
        assert await answer_at_once(mesh, task, {"b": True, "c": False}) == [True, True]
        assert await mesh.result(task) == [False, True]

    run(scenario)


def test_a_no_that_follows_a_yes_counts_for_a_task_that_collects_both_and_was_suspended():
    async def scenario():
        mesh, task = await asked(two_votes)
        assert await answer_at_once(mesh, task, {"b": True}) == [True]
        await mesh.lapse(30)
        assert await answer_at_once(mesh, task, {"c": False}) == [True]
        assert await mesh.result(task) == [False, True]

    run(scenario)


def test_both_senders_learn_that_a_task_which_does_not_run_has_not_chosen(monkeypatch):
    async def scenario():
        mesh, task = await asked(one_approval)
        for engine in mesh.live():
            monkeypatch.setattr(engine.signals, "offer", lambda *_: None)
        replies = await answer_at_once(mesh, task, {"b": True, "c": False})
        assert [type(reply) for reply in replies] == [NotSettled, NotSettled]

    run(scenario)
