"""What a replica counts, as a collector of Prometheus reads it."""

from typing import Any

from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.server.scraping import read, scrape

from actonce.engine.context import Context
from actonce.model.agent import Agent
from actonce.server.http.api import HttpApi
from actonce.server.http.metrics import CONTENT_TYPE, _escape
from actonce_transports import HttpRequest


def make_agent() -> Agent:
    agent = new_agent("kevin")
    agent.quota("llm", limit=2, per="1m", tokens=100)

    @agent.task("call")
    async def call(ctx: Context, payload: Any) -> None:
        async with ctx.quota("llm", tokens=40):
            pass

    return agent


def test_what_is_counted() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        engine = await lab.form()
        before = await scrape(engine)
        assert before["actonce_may_act"] == before["actonce_members"] == 1
        assert before['actonce_quota_held{limit="llm/tokens"}'] == 100
        for number in range(3):
            lab.put("call", key=str(number))
        await lab.sure(lambda: engine.quotas.pools["llm"].waiting == engine.ledger.tasks.open_count() == 1)
        found = await scrape(engine)
        assert found['actonce_quota_in_use{limit="llm/requests"}'] == 2
        assert found['actonce_quota_calls_waiting{quota="llm"}'] == 1
        assert found["actonce_tasks_open"] == found["actonce_tasks_running"] == 1
        assert found["actonce_document_entries"] > before["actonce_document_entries"]
        response = await HttpApi(engine)(HttpRequest("GET", "/metrics", {}, {"host": "127.0.0.1:7420"}, b"", True))
        assert (response.status, response.headers["Content-Type"]) == (200, CONTENT_TYPE)
        assert read(response.body.decode()).keys() == found.keys()

    run(scenario)


def test_a_label_holds_anything() -> None:
    assert _escape('a"b\\c\nd') == r"a\"b\\c\nd"
