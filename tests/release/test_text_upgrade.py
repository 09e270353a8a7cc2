"""Markdown and schedules that a real process of an earlier release has read by its own rules."""

import json

import pytest
from tests.release.old_release import old_release
from tests.release.rig import Rig

from actonce_crdt import VERSION

pytestmark = pytest.mark.soak

FLAGS = ("--preset=wan",)
AGENT = """
from actonce import Agent, FileSink
from actonce.channels.telegram import Telegram

class Offline(Telegram):
    _typing = None

    def _declare_source(self, *, guard):
        pass

agent = Agent("bot")
chat = Offline(agent, "1:made-up", api_url="http://127.0.0.1:9", allow=[8])
chat.on_message(typing=False)(lambda ctx, message: None)
agent.sinks[chat.name] = FileSink("trace")
agent.cron("0 9 1 7 *", name="summer", tz="EST")(lambda ctx, slot: None)
agent.cron("*/90 0 1 1 *", name="step")(lambda ctx, slot: None)
agent.task("remind")(lambda ctx, payload: None)

@agent.task("sum", executor="process")
def add(ctx, payload):
    chat.send(ctx, 7, "__init__ " * 50 + "x " * 1850, markdown=True)  # one message then, and two now
    choice = chat.ask(ctx, 7, "Is it 2*3*4?", ["Yes"], who=[8], markdown=True)
    chat.send(ctx, 7, "5*6*7", markdown=True)
    return choice
"""


def test_tasks_and_schedules_continue_and_all_replicas_agree_on_the_times(tmp_path):
    fixtures = tmp_path / "fixtures"
    fixtures.mkdir()
    (fixtures / "agent.py").write_text(AGENT)

    def posts():
        return [json.loads(line)["body"] for line in rig.trace()]

    def times(name):
        rows = rig.get(name, "/schedules") + rig.get(name, "/schedules/created")
        return {row.get("name") or row["schedule"]: (row["when"], row["next"]) for row in rows}

    def schedule(at, name, **timing):
        return rig.post(at, "/schedules", {"name": name, "kind": "remind", **timing})

    with Rig(fixtures=fixtures, folder=tmp_path) as rig:
        rig.start("a", *FLAGS, "--new", program=old_release("0.3.0"))
        rig.wait_for_route("/readyz")
        rig.submit("sum/1")
        schedule("a", "stored", cron="*/90 9 1 7 *", tz="EST")
        rig.until("the wait", lambda: rig.get("a", "/explain/sum/1")["waiting_for"])
        schedule("a", "period", every="180d", tz="Europe/Berlin")
        before = times("a")
        rig.stop("a")

        rig.start("a", *FLAGS)
        rig.start("b", *FLAGS, join="a")
        rig.wait_for_route("/readyz")
        rig.cli("signal", "sum/1", posts()[-1]["signal"], '"Yes"', f"--at=127.0.0.1:{rig.ports['b']}")
        assert rig.outcome("sum/1")["result"] == "Yes"
        assert [post["text"] for post in posts()[-2:]] == ["Is it 2<i>3</i>4?", "5*6*7"]
        assert len(posts()) == 3

        rig.until("the raise", lambda: all(rig.get(name, "/upgrade")["mesh_version"] == VERSION for name in "ab"))
        summer = ("0 9 1 7 * (America/New_York)", before["summer"][1].replace("T14", "T13"))
        assert times("a") == times("b") == before | {"summer": summer}
        again = schedule("b", "period", every="180d", tz="Europe/Berlin")
        assert again["next"] == before["period"][1]
        assert "Europe/Berlin" in again["when"]


def test_a_question_keeps_the_numbers_that_it_was_sent_with(tmp_path):
    fixtures = tmp_path / "fixtures"
    fixtures.mkdir()
    with_ties = AGENT.replace("Is it 2*3*4?", r"1. a\n2. b\n2. c").replace("5*6*7", r"1. A\n2. B\n2. C")
    (fixtures / "agent.py").write_text(with_ties)

    with Rig(fixtures=fixtures, folder=tmp_path) as rig:
        rig.start("a", *FLAGS, "--new", program=old_release("0.4.0"))
        rig.wait_for_route("/readyz")
        rig.submit("sum/1")
        rig.until("the wait", lambda: rig.get("a", "/explain/sum/1")["waiting_for"])
        rig.stop("a")
        rig.start("a", *FLAGS)
        rig.wait_for_route("/readyz")
        signal = json.loads(rig.trace()[-1])["body"]["signal"]
        rig.cli("signal", "sum/1", signal, '"Yes"', f"--at=127.0.0.1:{rig.ports['a']}")
        assert rig.outcome("sum/1")["result"] == "Yes"
        texts = [json.loads(line)["body"]["text"] for line in rig.trace()]
        assert texts[2:] == ["1. a\n2. b\n3. c", "1. A\n2. B\n2. C"]
