"""Runs the examples and commands of the guide's pages. The tutorial and the page on tools have tests of their own."""

import asyncio
import json
import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from tests.docs.examples import command, load, start
from tests.docs.pages import DOCS, blocks, commands, page
from tests.docs.transcripts import Example, run
from tests.release.program import CURRENT

from actonce import CallRefused, StepsChanged, TaskFailed
from actonce.cli.main import commands as cli
from actonce.lab.demo.feed import Feed
from actonce.testing import explore

WAIT_S = 60


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def code(name, language="python"):
    return [block for its_language, block in blocks(page(name)) if its_language == language]


def load_source(source):
    file = Path(f"bot_{len(list(Path().glob('bot_*')))}.py").resolve()
    file.write_text(source)
    return runpy.run_path(str(file))


async def enter(line, replica):
    """Run one command of a page against this replica, and return its output."""
    _, *words = shlex.split(line, comments=True)
    done = await asyncio.to_thread(CliRunner().invoke, cli, [*words, "--at", replica.address])
    assert done.exit_code == 0, done.output
    return done.stdout


async def enter_all(block, replica):
    """Run a block's commands, except those that start the servers."""
    lines = [line for line in commands(block) if line.split()[1] not in ("dev", "feed")]
    return [await enter(line, replica) for line in lines]


def test_each_page_ends_with_a_link_to_the_next():
    order = re.findall(r"^\d+\. \[.+\]\(guide/(.+)\)$", (DOCS / "README.md").read_text(), re.MULTILINE)
    assert sorted(order) == sorted(file.name for file in DOCS.glob("guide/*.md"))
    endings = [(DOCS / "guide" / name).read_text().splitlines()[-1] for name in order[:-1]]
    assert [re.fullmatch(r"Next: \[.+\]\((.+)\)\.", ending)[1] for ending in endings] == order[1:]


# Handlers, steps and replay


def test_a_replay_prints_again_and_pays_once(run_agent, capsys):
    bot = run_agent(load("guide/replay")["agent"], strict=True)
    bot.crash(at="after step price")
    assert bot.submit("sell", "tea").result() == "paid 40 euros"
    assert capsys.readouterr().out == "selling tea\n" * 2
    assert bot.submit("sell-cheaper", "tea").result() == "paid 35 euros"
    assert bot.submit("quote", ["tea", "jam"]).result() == "80 euros"


def test_the_wrong_handler_fails_and_its_cure_works(run_agent, capsys):
    source = "\n\n".join(code("guide/replay"))
    with pytest.raises(TaskFailed) as failed:
        run_agent(load_source(source)["agent"]).submit("ticket", "No coffee").result(within="2h")
    assert isinstance(failed.value.__cause__, StepsChanged)

    cured = load_source(source.replace("str(uuid4())", "str(await ctx.uuid())"))["agent"]
    ticket_id = run_agent(cured, strict=True).submit("ticket", "No coffee").result(within="2h")
    assert capsys.readouterr().out.endswith(f"opened {ticket_id}\n")


# Side effects


@pytest.mark.anyio
async def test_the_payment_reaches_the_feed_with_its_key():
    posts = []
    async with Feed(on_post=posts.append) as feed:
        agent = load_source(code("guide/effects")[0].replace("http://127.0.0.1:7430", feed.url))["agent"]
        async with start(agent) as replica:
            await enter_all(code("guide/effects", "console")[0], replica)
    assert [(post.key, post.body) for post in posts] == [("shop/pay/7/#1", {"euros": 40})]


def test_only_the_mail_needs_an_operator(run_agent, capsys):
    bot = run_agent(load("guide/effects")["agent"])
    bot.lose_answer("post bank")
    bot.lose_answer("effect mail")
    task = bot.submit("pay", {"customer": "ada", "euros": 40}, key=7)
    with pytest.raises(AssertionError, match=command("guide/effects", "actonce doubts resolve")[3]):
        task.result()
    task.resolve("posted", result="mail-1")
    assert (task.state, bot.posts("bank")) == ("done", [{"euros": 40}])
    assert capsys.readouterr().out.count("mail to ada") == 1


def test_a_page_in_doubt_is_sent_again_without_an_operator(run_agent):
    bot = run_agent(load("guide/effects")["agent"], strict=True)
    bot.lose_answer("post pager")
    bot.submit("page", "The shop is down").result(within="5m")
    assert bot.posts("pager") == [{"text": "The shop is down"}] * 2


def test_a_declared_effect_needs_no_operator_and_a_refusal_reaches_the_handler(run_agent):
    example = load("guide/effects")
    bot = run_agent(example["agent"], strict=True)
    bot.crash(at="during effect charge")
    assert bot.submit("buy", {"card": "valid", "euros": 40}).result() == "payment-1"
    assert bot.submit("buy", {"card": "expired", "euros": 40}).result() == "declined"
    assert len(example["payments"]) == 1


# Tasks, children and retries

CLIENT_BLOCKS = ["import Client", "def follow"]


@pytest.mark.anyio
async def test_the_client_prints_what_the_page_shows(capsys, monkeypatch):
    bot = SimpleNamespace(**load("guide/tasks", without=CLIENT_BLOCKS))
    monkeypatch.setitem(sys.modules, "bot", bot)
    async with start(bot.agent) as replica:
        await asyncio.to_thread(load_source, re.sub(r"127\.0\.0\.1:\d+", replica.address, code("guide/tasks")[1]))
        assert capsys.readouterr().out == code("guide/tasks", "text")[0]
        listing, explanation = await enter_all(code("guide/tasks", "console")[0], replica)
    assert "report/monday" in listing
    assert "acme" in explanation


@pytest.mark.anyio
async def test_the_app_follows_a_task_until_it_ends(capsys):
    follow = load_source(f"import asyncio\nfrom actonce import Client\n{code('guide/tasks')[2]}")["follow"]
    async with start(load("guide/tasks", without=CLIENT_BLOCKS)["agent"]) as replica:
        task = await replica.submit("report", ["owls"], delay="0.5s", attributes={"customer": "acme"})
        await follow(replica, task.id)
        (row,) = await replica.tasks(where={"customer": "acme"})
    assert (row["task"], row["state"], row["attributes"]["stage"]) == (task.id, "done", "finished")
    assert capsys.readouterr().out.startswith("{'customer': 'acme'")


def test_the_hotel_is_cancelled(run_agent):
    bot = run_agent(load("guide/tasks", without=CLIENT_BLOCKS)["agent"], strict=True)
    bot.submit("trip", "Bern")
    assert bot.posts("bookings") == [{"book": "hotel in Bern"}, {"cancel": "hotel in Bern"}]


# Approvals and waits


@pytest.mark.anyio
async def test_the_commands_approve_the_refund_and_call_the_cart():
    approval, call = code("guide/waits", "console")
    async with start(load("guide/waits")["agent"]) as replica:
        await enter_all(approval, replica)
        assert await replica.handle("refund/order-7").result(WAIT_S) == "refunded"
        assert (await enter_all(call, replica))[-1] == "30\n"


def test_a_refund_expires_at_its_first_deadline(run_agent):
    bot = run_agent(load("guide/waits")["agent"], strict=True)
    task = bot.submit("refund", 40)
    bot.skip("1d")
    bot.crash()
    assert task.result(within="25h") == "expired"


def test_an_invoice_is_chased_until_it_is_paid(run_agent):
    bot = run_agent(load("guide/waits")["agent"], strict=True)
    task = bot.submit("invoice", 40)
    bot.skip("29d")
    task.signal("paid", "ann")
    assert (task.result(), len(bot.posts("desk"))) == ("paid by ann", 2)


def test_a_repeated_call_counts_once(run_agent):
    bot = run_agent(load("guide/waits")["agent"], strict=True)
    task = bot.submit("cart", 50)
    assert task.call("add", 30, key="tea") == 30
    bot.crash()
    assert task.call("add", 30, key="tea") == 30
    with pytest.raises(CallRefused, match="add 1 to 20 euros"):
        task.call("add", 30, key="jam")
    task.signal("paid")
    assert task.result() == 30


# Conversations and memory


@pytest.mark.anyio
async def test_the_second_turn_reads_the_first():
    async with start(load("guide/conversations")["agent"]) as replica:
        _, second, conversation, answers = await enter_all(code("guide/conversations", "console")[0], replica)
    assert "I have read 3 messages." in second
    assert "history" in conversation
    assert json.loads(answers) == 2


def test_the_last_seat_is_sold_once(run_agent):
    bot = run_agent(load("guide/conversations")["agent"], strict=True)
    first = bot.submit("book", {"show": "opera"}, run=False)
    second = bot.submit("book", {"show": "opera"})
    assert (first.result(), second.result()) == (True, False)


def test_the_reply_goes_to_the_turn_that_asked(run_agent):
    bot = run_agent(load("guide/conversations")["agent"], strict=True)
    question = bot.submit("order", {"chat": "ada", "text": "a lamp"})
    reply = bot.submit("order", {"chat": "ada", "text": "yes"})
    assert (question.result(), reply.result()) == ("ordered", None)


def test_an_alert_goes_to_the_open_incident_or_opens_one(run_agent):
    bot = run_agent(load("guide/conversations")["agent"], strict=True)
    first = bot.submit("incident", {"service": "db"})
    bot.submit("incident", {"service": "db"}, run=False)
    bot.submit("incident", {"service": "db"})
    first.signal("resolved")
    second = bot.submit("incident", {"service": "db"})
    second.signal("resolved")
    assert (first.result(), second.result()) == (3, 1)


# Testing


@pytest.mark.slow
def test_the_example_tests_pass():
    agent, *tests = code("guide/testing")
    Path("bot.py").write_text(agent)
    Path("test_bot.py").write_text("\n\n".join(tests))
    environment = CURRENT.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTEST_PLUGINS="actonce.pytest_plugin")
    words = [sys.executable, "-m", *command("guide/testing", "pytest"), "-Werror"]
    done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=WAIT_S * 4)
    assert f" {''.join(tests).count('def test_')} passed" in done.stdout, done.stdout + done.stderr
    assert done.returncode == 0


@pytest.mark.slow
def test_explore_finds_a_charge_in_a_step():
    example = load_source(code("guide/testing")[0].replace("ctx.effect(", "ctx.step("))
    charges = []

    async def charge(euros):
        charges.append(euros)

    def scenario(bot):
        charges.clear()
        bot.submit("sell", "tea").signal("approval", True)
        assert charges == [40]

    example["sell"].__globals__["charge"] = charge
    with pytest.raises(AssertionError) as failed:
        explore(example["agent"], scenario)
    assert code("guide/testing", "text")[0].strip() in str(failed.value)


# Change code while tasks run

PATCHED = """\
> submit refund 40
post desk: "Refund 40 euros?"
> deploy
> signal approval true
pay(40)
result: "refunded"
> submit refund 25
check_fraud(25)
post desk: "Refund 25 euros?"
waiting (refund/2)
"""


def test_only_new_tasks_get_the_patched_step(tmp_path):
    (diff,) = code("guide/changes", "diff")
    assert run(Example("patched", "diff", diff, PATCHED), tmp_path) == PATCHED

    unpatched = diff.replace('ctx.patched("fraud-check")', "True")
    assert "failed: StepsChanged" in run(Example("unpatched", "diff", unpatched, PATCHED), tmp_path)


@pytest.mark.parametrize("is_renamed", [False, True])
def test_the_repaired_invoice_is_paid_once(is_renamed, run_agent, capsys):
    (source,) = code("guide/changes")
    bot = run_agent(load_source(source)["agent"])
    task = bot.submit("invoice", {"euros": 300})
    assert task.state == "failed"

    fixed = source.replace("eruos", "euros")
    bot.deploy(load_source(fixed.replace('"pay"', '"transfer"') if is_renamed else fixed)["agent"])
    task.retry()
    if is_renamed:
        with pytest.raises(TaskFailed, match="--same"):
            task.result()
        task.retry(same=["pay"])
    assert task.result() == "booked 300 euros"
    assert capsys.readouterr().out == "paid 300\n"
