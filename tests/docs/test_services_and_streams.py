"""The examples of `howto/services.md` that need no client library, and what the manual says of steps and streams."""

import asyncio
import inspect
import re
from contextlib import closing
from unittest.mock import Mock

import pytest
from tests.agents import new_agent
from tests.docs.examples import load, start

from actonce import CallableSink, Client, HttpSink, SinkRefused, Step
from actonce.sinks.responses import Response

WAIT_S = 60


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def example():
    example = load("services", without=["import stripe", "import psycopg"])

    @example["agent"].task("note")
    async def note(ctx, text):
        return await ctx.post("notes", {"text": text})

    return example


def test_the_bank_gets_one_transfer_after_a_lost_answer(example, run_agent):
    bot = run_agent(example["agent"])
    bot.lose_answer("post bank")
    began = bot.now
    bot.submit("transfer", {"euros": 40}).result()
    assert bot.posts("bank") == [{"euros": 40}]
    assert (bot.now - began).total_seconds() < example["agent"].sinks["bank"].publish_timeout_s


def test_the_custom_sink_finds_only_what_it_published(example):
    receipt = example["publish"]({"text": "hello"}, "note/1/#1")
    assert example["lookup"]("note/1/#1") == receipt
    assert example["lookup"]("note/2/#1") is None


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_real_replica_writes_the_note(example):
    async with start(example["agent"]) as replica:
        task = await replica.submit("note", "buy seeds", key="note-1")
        assert await task.result(WAIT_S) == 1


def test_a_crash_writes_the_note_once(example, run_agent):
    bot = run_agent(example["agent"], sinks={"notes": example["agent"].sinks["notes"]})
    bot.crash(at="during post notes")
    receipt = bot.submit("note", "buy seeds").result()
    with closing(example["connect"]()) as db:
        assert db.execute("SELECT rowid, text FROM notes").fetchall() == [(receipt, "buy seeds")]


def test_only_a_refused_post_is_retried(example, run_agent):
    refuses = CallableSink(Mock(side_effect=[SinkRefused("no connection"), 7]))
    assert run_agent(example["agent"], sinks={"notes": refuses}).submit("note", "buy seeds").result() == 7

    breaks = CallableSink(Mock(side_effect=[TimeoutError("no answer"), 7]))
    task = run_agent(example["agent"], sinks={"notes": breaks}).submit("note", "buy seeds")
    task.resolve("posted", result=6)
    assert task.result() == 6


def test_the_functions_in_the_docstring_of_the_http_sink_read_their_service():
    lines = re.findall(r"^ +(classify|found)=(lambda .+)$", inspect.getdoc(HttpSink), re.MULTILINE)
    functions = {name: eval(source) for name, source in lines}
    HttpSink("http://127.0.0.1/posts", lookup_url="http://127.0.0.1/posts?key={key}", quote_key=False, **functions)

    def judge(name, content):
        return functions[name](Response(status=200, headers={}, content=content))

    assert [judge("classify", b'{"state": "rejected"}'), judge("classify", b'{"state": "paid"}')] == ["failed", None]
    assert [judge("found", b'{"total": 0}'), judge("found", b'{"total": 1}')] == [False, True]


@pytest.fixture
def writer():
    """An agent that streams as "Stream from your own step" of `howto/models.md` says."""
    agent = new_agent("writer")

    async def ask_model(ctx, prompt):
        tokens = ["All ", "about ", prompt]
        for token in tokens:
            await ctx.emit({"delta": token})
        return "".join(tokens)

    @agent.task("write")
    async def write(ctx, topic):
        text = await ctx.step("model", ask_model, ctx, topic)
        ctx.emit({"text": text})
        return text

    @agent.task("research")
    async def research(ctx, topics):
        notes = await asyncio.gather(*(ctx.step("read", ask_model, ctx, topic) for topic in topics))
        return await ctx.step(Step("summary", retries=3, timeout="30s"), ask_model, ctx, f"[{', '.join(notes)}]")

    return agent


def test_a_reader_gets_the_text_after_a_crash(writer, run_agent):
    bot = run_agent(writer)
    assert bot.submit("write", "owls").events()[:2] == [{"delta": "All "}, {"delta": "about "}]

    bot.crash(at="after step model")
    assert bot.submit("write", "herons").events() == [{"text": "All about herons"}]


@pytest.mark.anyio
async def test_a_client_reads_the_tokens_and_then_the_text(writer):
    async with start(writer) as replica, Client(replica.address) as client:
        task = await client.submit("write", "owls")
        events = [event async for event in task.stream()]
        assert await task.result(WAIT_S) == "All about owls"
    assert events == [{"delta": "All "}, {"delta": "about "}, {"delta": "owls"}, {"text": "All about owls"}]


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_step_with_options_sums_up_parallel_steps(writer):
    async with start(writer) as replica:
        task = await replica.submit("research", ["herons", "owls"], key="birds")
        assert await task.result(WAIT_S) == "All about [All about herons, All about owls]"
