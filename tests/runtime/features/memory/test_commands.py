"""Orders about what is remembered, over HTTP."""

import json
from typing import Any

import pytest
from click.testing import CliRunner
from tests.runtime.features.memory.running import agent_of
from tests.runtime.harness import Lab, run
from tests.runtime.server.http_api import JSON, Api

from actonce.cli.client import Client
from actonce.cli.memory import memory as memory_command


def test_orders_over_http() -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(), "ab")
        await lab.form()
        api = Api(lab)
        assert await api.ask("POST", "/memory/a b/c", {"value": [1]}, headers=JSON) == (
            *(200,),
            {"name": "a b/c", "state": "remembered"},
        )
        assert (await api.ask("POST", "/memory/users", {"value": 1, "field": "ada"}, headers=JSON))[0] == 200
        assert (await api.ask("GET", "/memory/users"))[1]["value"] == {"ada": 1}
        rows = (await api.ask("GET", "/memory", query={"prefix": "u"}))[1]
        assert rows == [{"name": "users", "shape": "map", "values": 1, "conflicts": 0}]
        whole = await api.ask("POST", "/memory/users", {"value": 1}, headers=JSON)
        assert whole == (400, {"error": "'users' is a map: it cannot be used as a register"})
        gone = await api.ask("POST", "/memory/users", {"remove": True, "field": "ada"}, headers=JSON)
        assert gone == (200, {"name": "users", "state": "forgotten"})
        assert (await api.ask("GET", "/memory/users"))[0] == 404
        assert (await api.ask("GET", "/memory/nothing"))[0] == 404

    run(scenario)


@pytest.mark.parametrize("terms", [{}, {"field": "ada"}, {"text": True}])
@pytest.mark.parametrize("remove", [False, None])
def test_a_write_that_declines_removal_stores_its_value(terms, remove):
    async def scenario():
        lab = Lab(agent_of(), "a")
        await lab.form()
        api = Api(lab)
        for value in ("first", "second"):
            body = {"value": value, "remove": remove, **terms}
            assert await api.ask("POST", "/memory/x", body, headers=JSON) == (200, {"name": "x", "state": "remembered"})
        assert (await api.ask("GET", "/memory/x"))[1]["value"] == ({"ada": "second"} if "field" in terms else "second")

    run(scenario)


def test_an_order_about_a_place_that_too_many_replicas_have_written(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("actonce.features.memory.service.AUTHORS_MAX", 0)

    async def scenario() -> None:
        lab = Lab(agent_of(lambda memory: memory.put("mood", 1)), "a")
        await lab.form()
        assert (await lab.outcome("0"))[0]
        for body in ({"value": 2}, {"remove": True}):
            status, answer = await Api(lab).ask("POST", "/memory/mood", body, headers=JSON)
            assert (status, "was written by 1 replicas of different names" in answer["error"]) == (400, True)

    run(scenario)


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (b"{", "not JSON"),
        ([], "the body is"),
        ({}, "the body is"),
        ({"value": 1, "remove": True}, "the body is"),
        ({"value": 1, "remove": "true"}, "the body is"),
        ({"remove": False}, "the body is"),
        ({"value": json.loads("[" * 40 + "]" * 40)}, "cannot be remembered"),
        ({"value": 1, "ttl": "soon"}, "ttl: "),
        ({"value": 1, "field": 7.5}, "the field is 7.5"),
        ({"remove": True}, "nothing is remembered"),
    ],
)
def test_wrong_orders_are_explained(body: Any, words: str) -> None:
    async def scenario() -> None:
        lab = Lab(agent_of(), "a")
        await lab.form()
        status, answer = await Api(lab).ask("POST", "/memory/x", body, headers=JSON)
        assert status == 400
        assert words in answer["error"]
        assert not lab.engine("a").ledger.state.place_states

    run(scenario)


def test_the_command_follows_the_pages_of_a_collection(monkeypatch: pytest.MonkeyPatch) -> None:
    def page(member: str, **rest: str) -> dict[str, object]:
        return {"name": "l", "shape": "list", "value": [member], "sources": {member: {}}, "conflicts": [], **rest}

    pages = {"": page("a", next="a"), "a": page("b", next="b"), "b": page("c")}
    monkeypatch.setattr(Client, "get", lambda self, path, query=None: pages[(query or {}).get("after", "")])
    done = CliRunner().invoke(memory_command, ["get", "l", "--at", "127.0.0.1:1"])
    assert (done.exit_code, done.stdout) == (0, '["a", "b", "c"]\n')
