"""`actonce doubts` shows why an action is paused, and takes its result."""

import anyio
import pytest
from click.testing import CliRunner
from tests.agents import new_agent
from tests.runtime.cli.asking import WAIT_S, Asked

from actonce import Replica
from actonce.cli.main import commands


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["pay/1/#1", "--posted", "--result", "ch_1"], "not JSON"),
        (["pay/1/#1", "--skip", "--result", "1"], "give --posted"),
        (["--all-skipped", "--posted", "--result", "1"], "one effect"),
        (["pay/1/#1", "--posted", "--resend"], "not several"),
        (["--effect", "charge", "--posted", "--result", "1"], "one effect"),
        (["pay/1/#1", "--effect", "charge", "--skip"], "name one effect"),
        (["--sink", "bank", "--effect", "charge", "--skip"], "name one effect"),
        (["pay/1/#1", "--skip", "--dry-run"], "in place of an id"),
    ],
)
def test_a_wrong_result_is_a_usage_error(arguments, message):
    result = CliRunner().invoke(commands, ["doubts", "resolve", *arguments])
    assert (result.exit_code, message in result.stderr) == (2, True)


@pytest.mark.anyio
async def test_an_operator_reads_the_error_as_text_and_gives_a_result(tmp_path, monkeypatch):
    agent = new_agent("shop")

    async def charge(euros):
        raise TimeoutError("[red]no\x1b[2J\tanswer\n")

    @agent.task("pay")
    async def pay(ctx, euros):
        return await ctx.effect("charge", charge, euros)

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        asked = Asked(replica)
        handle = await replica.submit("pay", 40)
        with anyio.fail_after(WAIT_S):
            while not (rows := await asked.json("doubts", "list")):
                await anyio.lowlevel.checkpoint()
        head, row = (line.split("\t") for line in (await asked("doubts", "list")).stdout.splitlines())
        assert head[:6] == ["effect", "waits", "sink", "since", "sent_by", "body"]
        assert "[red]no [2J answer" in dict(zip(head, row, strict=True))["error"]
        monkeypatch.setattr("actonce.cli.doubts.on_terminal", lambda: True)
        shown = (await asked("doubts", "list")).stdout
        assert "[red]no [2J answer" in shown
        assert f"short key  {rows[0]['short_key']}\n" in shown

        resolve = ("doubts", "resolve", rows[0]["effect"], "--posted", "--result")
        assert "not a finite number" in (await asked(*resolve, "NaN")).stderr
        await asked(*resolve, '{"id": "ch_1"}')
        assert await handle.result(WAIT_S) == {"id": "ch_1"}


@pytest.mark.anyio
async def test_an_operator_answers_the_doubts_of_one_name_that_the_question_has_shown(tmp_path, monkeypatch):
    agent = new_agent("shop")

    async def request():
        raise TimeoutError("no\x1b[2J answer")

    @agent.task("call")
    async def call(ctx, name):
        await ctx.effect(name, request)

    async def put_in_doubt(key, name):
        handle = await replica.submit("call", name, key=key)
        with anyio.fail_after(WAIT_S):
            while handle.id not in [row["task"] for row in await replica.doubts()]:
                await anyio.lowlevel.checkpoint()

    def agree_after_a_new_doubt(question, **_):
        anyio.from_thread.run(put_in_doubt, "late", "charge")
        return question == "Answer --posted for these 2?"

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        asked = Asked(replica)
        for key, name in (("1", "charge"), ("2", "charge"), ("3", "mail")):
            await put_in_doubt(key, name)
        resolve = ("doubts", "resolve", "--effect", "charge", "--posted")
        planned = await asked(*resolve, "--dry-run")
        assert planned.stdout == "call/1/charge#0 would be resolved\ncall/2/charge#0 would be resolved\n"
        refused = await asked(*resolve, stdin="n\n")
        assert (refused.exit_code, len(await replica.doubts())) == (1, 3)
        assert "2 like this: " in refused.stderr
        assert "\x1b" not in refused.stderr

        monkeypatch.setattr("click.confirm", agree_after_a_new_doubt)
        answered = await asked(*resolve)
        assert answered.stdout == "call/1/charge#0 counts as posted\ncall/2/charge#0 counts as posted\n"
        assert "resolved 2 of 2" in answered.stderr
        assert await asked.json(*resolve, "--yes") == [{"effect": "call/late/charge#0", "answer": "posted"}]
        assert "no effect is in doubt for effect 'charge'" in (await asked(*resolve)).stderr
        assert [row["task"] for row in await replica.doubts()] == ["call/3"]


@pytest.mark.anyio
async def test_the_effect_of_a_cancelled_task_may_have_been_sent(tmp_path, monkeypatch):
    agent = new_agent("shop")

    async def send():
        raise TimeoutError

    @agent.task("mail")
    async def mail(ctx, payload):
        await ctx.effect("send", send)

    async with Replica(agent, name="a", data=tmp_path, listen="127.0.0.1:0", new=True) as replica:
        asked = Asked(replica)
        handle = await replica.submit("mail", None, key="1")
        with anyio.fail_after(WAIT_S):
            while not await asked.json("doubts", "list"):
                await anyio.lowlevel.checkpoint()
        await asked("cancel", handle.id)
        monkeypatch.setattr("actonce.cli.dead.on_terminal", lambda: True)
        monkeypatch.setattr("actonce.cli.show.on_terminal", lambda: True)
        monkeypatch.setenv("COLUMNS", "200")
        letters = (await asked("dead", "list")).stdout
        assert "mail/1/send#0 may have been sent" in letters
        assert "not posted" not in letters
        assert "may or may not have happened" in (await asked("explain", handle.id)).stdout
