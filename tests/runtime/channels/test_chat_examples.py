"""The guide's opening example and the example agent, with the channels' addresses replaced by loopback services."""

import contextlib
from pathlib import Path

import pytest
from tests.docs.pages import DOCS, blocks
from tests.marks import require
from tests.runtime.channels.bots import running
from tests.runtime.channels.services import NAMES, serving

from actonce.model.loading import load_agent
from actonce.sim.batch import Order, scenario
from actonce.sim.run import run_seed

pytestmark = pytest.mark.slow

EXAMPLE = f"{Path(DOCS).parent / 'examples' / 'channels' / 'assistant.py'}:agent"


@pytest.fixture
def servers(monkeypatch):
    with contextlib.ExitStack() as stack:
        found = {name: stack.enter_context(serving(name)) for name in NAMES}
        for name, server in found.items():
            channel = getattr(require(f"actonce.channels.{name}"), name.title())
            monkeypatch.setitem(channel.__init__.__kwdefaults__, "api_url", server.options["api_url"])
        monkeypatch.setenv("TELEGRAM_TOKEN", found["telegram"].token)
        monkeypatch.setenv("SLACK_BOT_TOKEN", found["slack"].token)
        monkeypatch.setenv("SLACK_APP_TOKEN", found["slack"].app_token)
        monkeypatch.setenv("DISCORD_TOKEN", found["discord"].token)
        monkeypatch.setenv("ALLOW", "anyone")
        yield found


def test_the_guide_answers(servers, tmp_path):
    _, code = blocks(DOCS / "howto" / "channels.md")[0]
    (tmp_path / "guide_bot.py").write_text(code)
    server = servers["telegram"]
    with running(load_agent(f"{tmp_path}/guide_bot.py:agent"), tmp_path / "a"):
        server.say("101", "hello")
        server.until(lambda: server.texts() == ["You said: hello"])


def test_the_example_answers_on_all_services_and_survives_a_simulation(servers, tmp_path):
    with running(load_agent(EXAMPLE), tmp_path / "a"):
        for server in servers.values():
            server.until(server.is_listening)
            server.say(server.chat(1), "hello")
            server.say(server.chat(1), "again")
            server.until(lambda server=server: len(server.posts) == 2)
            assert server.texts()[1] == "You said: again\nI remember 2 of your messages."
            server.say(server.chat(1), "/forget")
            server.click(server.question(), "Forget")
            server.attach(server.chat(1), b"photo")
            server.until(lambda server=server: len(server.posts) == 4)
            assert server.texts()[3] == "You said: look (image of 5 bytes)\nI remember 1 of your messages."
    faults, make_agent, _ = scenario(Order(target=EXAMPLE, seconds=6.0, tasks=4))
    outcome = run_seed(1, faults, make_agent)
    assert (outcome.violations, outcome.errors) == ([], {})
    assert outcome.posts
