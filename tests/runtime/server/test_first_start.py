"""The first replica of a mesh, where its first start did not get far: `--new` still counts."""

from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.storage.documents import fail

from actonce.core.journal import UPDATE, VIEW, Row
from actonce.mesh.catch_up import Settled
from actonce.model.agent import Agent
from actonce.storage.sqlite.journal import open_journal
from actonce_crdt import Document, Json


def agent_of() -> Agent:
    agent = new_agent("kevin")
    agent.quota("model", requests=100)

    @agent.task("reply")
    async def reply(ctx: object, payload: Json) -> Json:
        return payload

    return agent


def test_tasks_that_it_was_asked_for_before_somebody_thought_of_new() -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(), "a")
        lab.start("a")
        lab.put("reply", "hello")
        await lab.sure(lambda: bool(lab.nodes["a"].disk.synced))
        assert lab.engine("a").membership.settled is None
        lab.kill("a")
        lab.start("a", new=True)
        await lab.sure(lambda: lab.engine("a").membership.settled is Settled.NEW)
        assert await lab.outcome("reply", "hello") == (True, "hello")

    run(scenario)


def test_a_crash_between_the_rights_of_quotas_and_the_first_view() -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(), "a")
        await lab.form()
        lab.kill("a")
        disk = lab.nodes["a"].disk
        assert [row.kind for row in disk.rows[:2]] == [UPDATE, VIEW]
        del disk.rows[1:]
        disk.synced = disk.mark = 1
        lab.start("a", new=True)
        await lab.sure(lambda: lab.engine("a").membership.settled is Settled.NEW)
        assert len(lab.engine("a").quotas.founders) == 1

    run(scenario)


@pytest.mark.parametrize(("author", "new"), [("a", True), ("b", False)])
def test_a_journal_that_knows_of_others_is_not_new(author: str, new: bool, tmp_path: Path) -> None:
    update = Document(author, 7).append([b"entry"]).update
    for expected in (True, new):
        journal, recovered = open_journal(tmp_path, agent="kevin", replica="a", post=lambda call: None, on_error=fail)
        journal.append([Row(UPDATE, update)], lambda: None)
        journal.close()
        assert recovered.new is expected
