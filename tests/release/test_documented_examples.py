"""The examples in the README and the guide of the latest release still do what those pages say.

Each folder of `release-0.9.0/examples/` has the Python blocks of one page, unedited.
"""

import asyncio
import runpy
import shutil
import subprocess
import sys
import types
from datetime import date
from unittest.mock import AsyncMock

import pytest
from tests.marks import require
from tests.release.program import CURRENT
from tests.release.rig import RELEASE_0_9, WAIT_S

from actonce import CallRefused, Client, Replica, TaskFailed

pytestmark = [pytest.mark.slow, pytest.mark.promise("Programs keep working")]

EXAMPLES = RELEASE_0_9 / "examples"


@pytest.fixture
def load(monkeypatch, tmp_path):
    """Import a page's `bot.py` afresh, perhaps after the edit that the page describes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OPENAI_API_KEY", "sk-example")

    def load(page, *edit):
        code = (EXAMPLES / page / "bot.py").read_text()
        file = tmp_path / ("edited" if edit else "first") / "bot.py"
        file.parent.mkdir()
        file.write_text(code.replace(*edit) if edit else code)
        module = types.ModuleType("bot")
        module.__file__ = str(file)
        monkeypatch.setitem(sys.modules, "bot", module)
        exec(compile(file.read_text(), file, "exec"), vars(module))
        return module

    return load


def test_readme_shopper(load, run_agent):
    bot = run_agent(load("readme").agent, strict=True)
    bot.submit("reply", {"from": "ada", "text": "milk"})
    bot.crash()
    bot.submit("reply", {"from": "ada", "text": "tea"})
    for _ in range(2):
        assert (
            bot.submit("reply", {"from": "ada", "text": "jam"}, key="jam").result() == "You need milk and tea and jam"
        )
    assert [post["text"] for post in bot.posts("room")] == [
        "You need milk",
        "You need milk and tea",
        "You need milk and tea and jam",
    ]


def test_readme_explore(load):
    load("readme")
    runpy.run_path(EXAMPLES / "readme" / "explore_bot.py")  # it asserts the post after each fault


def test_tutorial(load, run_agent, capsys):
    bot = run_agent(load("tutorial").agent, strict=True)
    assert bot.submit("write", {"topic": "herons"}, key="herons").result() == "[draft [outline herons]]"
    bot.crash(at="during step draft")
    assert bot.submit("write", {"topic": "owls"}, key="owls").result() == "[draft [outline owls]]"
    printed = capsys.readouterr().out
    assert (printed.count("model: outline owls"), printed.count("model: draft [outline owls]")) == (1, 2)
    assert len(bot.posts("articles")) == 2
    assert bot.submit("reply", {"chat": "ada", "text": "hello"}).result() == "You said: hello"


def test_replay(load, run_agent):
    page = load("replay")
    bot = run_agent(page.agent, strict=True)
    bot.crash(at="after step price")
    assert bot.submit("sell", "tea").result() == "paid 40 euros"
    assert bot.submit("sell-cheaper", "tea").result() == "paid 35 euros"
    assert bot.submit("quote", ["tea", "jam"]).result() == "80 euros"
    page.get_price = AsyncMock(side_effect=ConnectionError)
    assert bot.submit("quote", ["tea", "jam"]).result() == "No quote today."


def test_replay_stops_the_wrong_ticket(load, run_agent):
    task = run_agent(load("replay").agent).submit("ticket", "No coffee")
    with pytest.raises(TaskFailed, match="StepsChanged"):
        task.result(within="2h")


def test_effects(load, run_agent, capsys):
    page = load("effects")
    bot = run_agent(page.agent, strict=True)
    bot.lose_answer("effect mail")
    task = bot.submit("pay", {"customer": "ada", "euros": 40}, key=7)
    assert task.state != "done"
    task.resolve("posted", result="mail-1")
    assert task.result() == {"id": "pay/7/#1"}
    assert (bot.posts("bank"), capsys.readouterr().out.count("mail to ada")) == ([{"euros": 40}], 1)

    bot.crash(at="during effect charge")
    assert bot.submit("buy", {"card": "visa", "euros": 9}, key=1).result() == "payment-1"
    assert bot.submit("buy", {"card": "expired", "euros": 9}).result() == "declined"
    assert page.payments == {"shop/buy/1/charge#0": "payment-1"}


def test_tasks_undo_a_trip(load, run_agent):
    bot = run_agent(load("tasks").agent, strict=True)
    assert bot.submit("trip", "Rome").state == "failed"
    assert bot.posts("bookings") == [{"book": "hotel in Rome"}, {"cancel": "hotel in Rome"}]


def test_tasks_app(load, capsys):
    """The app gets the address of an embedded replica in place of its own three."""
    code = (EXAMPLES / "tasks" / "app.py").read_text()

    async def main():
        async with Replica(load("tasks").agent, name="a", data="data", listen="127.0.0.1:0", new=True) as replica:
            app = {}
            addresses = '"127.0.0.1:7420", "127.0.0.1:7421", "127.0.0.1:7422"'
            await asyncio.to_thread(exec, code.replace(addresses, repr(replica.address)), app)
            async with Client(replica.address) as client:
                await app["follow"](client, "report/monday")

    asyncio.run(main())
    assert capsys.readouterr().out.splitlines() == [
        "['All about herons', 'All about owls']",
        "done {'customer': 'acme', 'stage': 'finished'}",
        "['report/monday']",
    ]


def test_waits_refund(load, run_agent):
    bot = run_agent(load("waits").agent, strict=True)
    yes, no, silence = (bot.submit("refund", 40, key=key) for key in ("order-7", "order-8", "order-9"))
    assert bot.posts("desk")[0] == {"text": "Refund 40 euros?", "task": "refund/order-7"}
    yes.signal("approval", True)
    no.signal("approval", False)
    assert [yes.result(), no.result(), silence.result(within="3d")] == ["refunded", "declined", "expired"]
    assert bot.posts("bank") == [{"euros": 40}]


def test_waits_invoice_cart_and_watch(load, run_agent):
    bot = run_agent(load("waits").agent, strict=True)
    invoice, cart, watch = bot.submit("invoice", 9), bot.submit("cart", 50), bot.submit("watch", 0)
    assert [cart.call("add", 30, key="tea") for _ in range(2)] == [30, 30]
    with pytest.raises(CallRefused, match="add 1 to 20 euros"):
        cart.call("add", 21)
    successor = bot.task(watch.result(within="51h"))
    assert successor.state == "held"
    successor.cancel()
    bot.skip("27d")
    for task in (invoice, cart):
        task.signal("paid", "ada")
    assert (invoice.result(), cart.result()) == ("paid by ada", 30)
    assert bot.posts("desk") == [{"text": "Please pay 9 euros."}] * 2


def test_conversations(load, run_agent):
    bot = run_agent(load("conversations").agent, strict=True)
    bot.submit("reply", {"chat": "ada", "text": "hello"})
    assert bot.submit("reply", {"chat": "ada", "text": "again"}).result() == "I have read 3 messages."
    assert bot.memory("answers") == 2
    assert [bot.submit("book", {"show": "Tosca"}).result() for _ in range(2)] == [True, False]
    order = bot.submit("order", {"chat": "ada", "text": "tea"})
    bot.submit("order", {"chat": "ada", "text": "yes"})
    assert (order.result(), bot.posts("chat")) == ("ordered", [{"chat": "ada", "text": "Shall I order tea?"}])


def test_tools_refund(load, run_agent):
    require("openai")
    page = load("tools")
    page.MODEL["client"] = page.fake_model
    bot = run_agent(page.agent, strict=True)
    task = bot.submit("reply", {"chat": "ada", "text": "Refund invoice 7."})
    assert bot.posts("refunds") == []
    bot.crash()
    task.signal("approval", True)
    assert (task.result(), bot.posts("refunds")) == ("Refunded.", [{"invoice": 7}])


def test_tools_typed_answer(load, run_agent):
    async def model(ctx, messages):
        return {"content": '{"cents": 4000, "due": "2030-01-31"}'}

    require("openai")
    page = load("tools")
    page.MODEL["client"] = model
    invoice = run_agent(page.agent, strict=True).submit("read", "Please pay 40 euros.").result()
    assert invoice == page.Invoice(cents=4000, due=date(2030, 1, 31))


def test_changes_repair(load, run_agent, capsys):
    bot = run_agent(load("changes").agent, strict=True)
    task = bot.submit("invoice", {"euros": 40}, key=7)
    assert task.state == "failed"
    bot.deploy(load("changes", "eruos", "euros").agent)
    task.retry()
    assert (task.result(), capsys.readouterr().out.count("paid 40")) == ("booked 40 euros", 1)


def test_testing_its_own_tests_pass(tmp_path):
    folder = shutil.copytree(EXAMPLES / "testing", tmp_path / "testing")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "actonce.pytest_plugin"]
    environment = CURRENT.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTEST_ADDOPTS="")
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "5 passed" in done.stdout
