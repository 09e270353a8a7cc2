"""A listing tells the tasks that wait for an approval from those that wait for another signal."""

import pytest
from tests.runtime.harness import run
from tests.simulation.waits.waiting import ARCHIVING, Desk, put_to_disk

from actonce.core.errors import PayloadInvalid
from actonce.facade.queries import Queries
from actonce.facade.status import listings
from actonce.facade.status.selection import Selection
from actonce.facade.status.steps import finish


def test_approvals_are_found_in_ram_and_on_disk_and_a_vain_search_ends_early(monkeypatch):
    async def scenario():
        desk = await Desk(names="a", settings=ARCHIVING).form()
        tasks = [desk.put("approve", key=key) for key in "abc"]

        def page(**filters):
            return finish(Queries(desk.engine("a")).tasks(Selection(limit=9, waiting_for="signal", **filters)))

        await desk.asleep(*tasks)
        assert [len(page(is_question=wanted).rows) for wanted in (True, False)] == [3, 0]
        await put_to_disk(desk, *tasks)
        assert [len(page(is_question=wanted).rows) for wanted in (True, False)] == [3, 0]

        monkeypatch.setattr(listings, "UNMATCHED_SIGNALS_MAX", 2)
        first = page(is_question=False)
        assert first.next is not None
        assert page(is_question=False, cursor=first.next).next is None

    run(scenario)


@pytest.mark.parametrize("query", [{"is_question": "true"}, {"is_question": "yes", "waiting_for": "signal"}])
def test_a_wrong_filter_says_what_to_write(query):
    with pytest.raises(PayloadInvalid, match="write true or false, together with waiting_for=signal"):
        Selection.parse(query, limit=1, states=())
