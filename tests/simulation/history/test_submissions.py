"""A guarded submission is acknowledged only by the side of a partition that can run it."""

from itertools import product

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.errors import NotSettled
from actonce.tasks.intake.inbox import Submitted
from actonce_crdt import pack_value


def make_lab(names):
    agent = new_agent("shop", guard="majority")

    async def handle(ctx, payload):
        return "done"

    agent.task("pay")(handle)
    agent.task("log", guard="available")(handle)
    lab = Lab(agent, names)
    lab.one_host = False
    return lab


async def with_voters(names):
    lab = make_lab(names)
    await lab.form()
    await lab.sure(
        lambda: all(e.electorate.votes and len(e.electorate.version.voters) == len(names) for e in lab.live())
    )
    return lab


def submit(lab, name, kind, key, **options):
    answers = []
    lab.engine(name).intake.submit(kind, pack_value(None), key, answers.append, **options)
    return answers


@pytest.mark.promise("returns only when a majority of the replicas has the task")
@pytest.mark.parametrize("after_s", [0, 4])
@pytest.mark.parametrize(("minority", "majority"), [("a", "bc"), ("ab", "cde")])
def test_a_minority_acknowledges_only_unguarded_and_finished_tasks(minority, majority, after_s):
    async def scenario():
        lab = await with_voters(minority + majority)
        await lab.outcome("pay", key="old")
        for near, far in product(minority, majority):
            lab.cut(near, far)
            lab.cut(far, near)
        await lab.lapse(after_s)
        asked = [("a", "pay", "1"), ("a", "pay", "1"), ("a", "pay", "old"), ("a", "log", "1"), ("c", "pay", "1")]
        answers = [submit(lab, *one) for one in asked]
        await lab.sure(lambda: all(answers), 5)
        assert [isinstance(answer, NotSettled) for [answer] in answers] == [True, True, False, False, False]
        assert ("pay/1" in lab.engine("a").ledger.tasks) == (after_s == 0)

    run(scenario)


def test_a_listeners_stored_item_without_a_key_waits_for_the_heal():
    async def scenario():
        lab = await with_voters("abc")
        lab.isolate("a")
        answers = submit(lab, "a", "pay", None, source=True)
        await lab.lapse(4)
        assert answers == []
        lab.heal()
        await lab.sure(lambda: answers)
        assert isinstance(answers[0], Submitted)

    run(scenario)


@pytest.mark.parametrize("expect", [None, 3])
def test_a_mesh_that_is_forming_refuses_nothing(expect):
    async def scenario():
        lab, answers = make_lab("abc"), []
        for name in "abc":
            lab.nodes[name].bootstrap_expect = expect
            engine = lab.start(name, new=name == "a" and not expect)
            answers.append(submit(lab, name, "pay", None))

            def again(name=name):
                answers.append(submit(lab, name, "pay", None))

            engine.membership.view_changed.subscribe(lambda view, e=engine, again=again: e.world.call_soon(again))
        await lab.sure(lambda: lab.is_formed() and all(answers))
        assert {type(answer) for [answer] in answers} == {Submitted}

    run(scenario)
