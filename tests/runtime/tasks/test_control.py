"""Orders as people meet them: HTTP, status, explain, what makes no sense."""

import asyncio
from typing import Any

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run
from tests.runtime.server.http_api import JSON, Api

from actonce.engine.context import Context
from actonce.model.agent import Agent
from actonce.tasks.control_state import ActiveControls, Target, name_of
from actonce_crdt import ControlState, Switch


def make_agent() -> Agent:
    agent = new_agent("kevin")

    @agent.task("reply")
    async def reply(ctx: Context, payload: Any) -> Any:
        return payload

    return agent


def switch(key: str, mode: str, author: str = "a") -> Switch:
    return Switch(key, 0, author, 1, mode, (), "")


@pytest.mark.parametrize(
    ("key", "mode", "begins", "takes_in", "out"),
    [
        ("agent", "drain", True, False, False),
        ("agent", "pause", False, True, False),
        ("agent", "halt", False, True, False),
        ("kind:reply", "stop", False, True, False),
        ("kind:other", "halt", True, True, False),
        ("replica:a", "drain", False, True, True),
        ("replica:b", "halt", True, True, False),
    ],
)
def test_what_an_order_forbids(key: str, mode: str, begins: bool, takes_in: bool, out: bool) -> None:
    standing = ActiveControls("a")
    assert standing.refresh({key: ControlState((switch(key, mode),))})
    assert not standing.refresh({key: ControlState((switch(key, mode),))})
    assert (standing.may_start("reply"), standing.accepts("reply"), standing.on_standby) == (begins, takes_in, out)
    why = standing.hold_reason("reply", "a")
    assert (why is None) == begins
    assert why is None or why.startswith(name_of(key))


def test_orders_add_up_also_those_of_two_sides() -> None:
    standing = ActiveControls("a")
    both = ControlState((switch("agent", "drain", "a"), switch("agent", "pause", "b")))
    standing.refresh({"agent": both, "kind:reply": ControlState((switch("kind:reply", "stop"),))})
    assert (standing.may_start("other"), standing.accepts("other")) == (False, False)
    standing.refresh({"kind:reply": ControlState((switch("kind:reply", "stop"),))})
    assert (standing.may_start("other"), standing.may_start("reply")) == (True, False)


def test_order_explain_resume_over_http() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        api = Api(lab)
        body = {"mode": "pause", "kind": "reply", "reason": "wrong prompt"}
        status, answer = await api.ask("POST", "/control", body, headers=JSON)
        assert (status, answer["target"], answer["confirmed"], answer["missing"]) == (200, "kind:reply", [], {})
        lab.put("reply", 0.0)
        await lab.sure(lambda: "reply/k" in lab.engine("b").claims.open)
        _, story = await api.ask("GET", "/explain/reply/k")
        assert story["state"] == "held"
        assert story["held"].startswith("does not start: kind reply is paused by a since 20")
        assert "(wrong prompt). Run `actonce resume`" in story["held"]
        _, rows = await api.ask("GET", "/tasks", query={"state": "held"})
        assert rows[0]["waits"] == story["held"]
        _, facts = await api.ask("GET", "/status")
        assert [order["target"] for order in facts["orders"]] == ["kind:reply"]
        assert any(fact.startswith("kind reply is paused by a") for fact in facts["degraded"])
        assert (await api.ask("GET", "/control"))[1] == facts["orders"]
        await api.ask("POST", "/control", {"mode": "drain"}, headers=JSON)
        status, answer = await api.submit({"kind": "reply", "payload": 0.0, "key": "new"})
        assert (status, "takes no new tasks" in answer["error"]) == (503, True)
        status, answer = await api.ask("POST", "/control", {"mode": "run"}, headers=JSON)
        assert [sentence.split(" by ")[0] for sentence in answer["also"]] == ["kind reply is paused"]
        await api.ask("POST", "/control", {"mode": "run", "kind": "reply"}, headers=JSON)
        await lab.sure(lambda: lab.state("reply/k").done is not None)

    run(scenario)


def test_an_order_for_a_kind_that_is_not_there_any_more_can_be_ended() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        control = (await lab.form()).control
        control.issue(Target(kind="reply"), "pause", "wrong prompt", lambda ordered: None)
        await lab.lapse(0.1)
        lab.kill("a")
        lab._make_agent = lambda world, feed: new_agent("kevin")
        lab.start("a")
        standing = lab.engine("a").controls
        assert [switch.key for switch in standing.all] == ["kind:reply"]
        lab.engine("a").control.issue(Target(kind="reply"), "run", "", lambda ordered: None)
        assert not standing.all

    run(scenario)


def test_an_order_for_a_replica_that_nobody_knows_any_more_can_be_ended() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        engine = await lab.form()
        engine.ledger.write(Switch("replica:gone", engine.ledger.stamp(), "a", 1, "pause", (), ""))
        assert [switch.key for switch in engine.controls.all] == ["replica:gone"]
        engine.control.issue(Target(replica="gone"), "run", "", lambda ordered: None)
        assert not engine.controls.all

    run(scenario)


def test_a_resume_shows_what_its_replica_had_not_read_yet_and_so_did_not_end() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        lab.kill("a")
        lab.engine("b").control.issue(Target(), "halt", "", lambda ordered: None)
        await lab.lapse(0.1)
        lab.start("a")
        status, answer = await Api(lab).ask("POST", "/control", {"mode": "run"}, headers=JSON)
        assert (status, [text.split(" by ")[0] for text in answer["also"]]) == (200, ["the agent is stopped at once"])

    run(scenario)


def test_who_has_not_confirmed_in_time_is_named_over_http() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "abc")
        await lab.form()
        lab.pause("c")
        status, answer = await Api(lab).ask("POST", "/control", {"mode": "halt", "timeout_s": 0.4}, headers=JSON)
        assert status == 504
        assert answer["confirmed"] == ["a", "b"]
        assert answer["missing"] == {"c": "has not answered that it has read the order"}
        assert "not confirmed within 0.4 s by c (has not answered" in answer["error"]
        lab.resume("c")
        await lab.sure(lambda: lab.engine("c").gate.halted)
        await lab.sure(lambda: lab.engine("a").control.progress(*asked(lab)).missing == ())

    run(scenario)


def test_an_emergency_stop_that_somebody_ends_before_all_have_confirmed_is_no_success() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "abc")
        await lab.form()
        lab.pause("c")
        api = Api(lab)
        halt = asyncio.ensure_future(api.ask("POST", "/control", {"mode": "halt"}, headers=JSON))
        control = lab.engine("a").control
        await lab.sure(lambda: control.waits and control.progress(*asked(lab)).confirmed == ("a", "b"))
        await api.ask("POST", "/control", {"mode": "run"}, headers=JSON)
        status, answer = await halt
        assert (status, answer["confirmed"], list(answer["missing"])) == (409, ["a", "b"], ["c"])
        assert answer["error"] == "the emergency stop was ended before c had confirmed it"

    run(scenario)


def test_a_pause_that_does_not_become_safe_speaks_of_no_gate() -> None:
    async def scenario() -> None:
        lab = Lab(make_agent(), "ab")
        await lab.form()
        lab.pause("b")
        status, answer = await Api(lab).ask("POST", "/control", {"mode": "pause", "timeout_s": 0.4}, headers=JSON)
        assert (status, answer) == (503, {"error": "not stored and replicated within 0.4 s: repeat the command"})

    run(scenario)


def asked(lab: Lab) -> tuple[Switch, Target]:
    return lab.engine("a").controls.all[0], Target()


@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        (b"{", 400, "not JSON"),
        ([], 400, "the body is"),
        ({"mode": "pause", "kid": "reply"}, 400, "the body is"),
        ({"mode": "pause", "kind": 5}, 400, "the body is"),
        ({"mode": "halt", "timeout_s": 1e9}, 400, "timeout_s"),
        ({"mode": "sleep"}, 400, "there is no order 'sleep'"),
        ({"mode": "pause", "kind": "replay"}, 404, "no replica has a handler for 'replay'; there are: reply"),
        ({"mode": "pause", "replica": "z"}, 404, "no replica 'z' is known; there are: a"),
        ({"mode": "pause", "kind": "reply", "replica": "a"}, 400, "not for both"),
        ({"mode": "pause", "reason": "line\nbreak"}, 400, "printable"),
    ],
)
def test_what_is_refused_is_explained(body: Any, status: int, words: str) -> None:
    async def scenario() -> None:
        lab = Lab(make_agent())
        await lab.form()
        got, answer = await Api(lab).ask("POST", "/control", body, headers=JSON)
        assert (got, words in answer["error"]) == (status, True), answer
        assert (await Api(lab).ask("POST", "/control", {"mode": "pause"}))[0] == 415
        assert lab.engine("a").ledger.state.controls == {}

    run(scenario)
