"""The process around a replica stays a normal one: hooks in workers, the working folder, forks and logs."""

import asyncio
import contextlib
import importlib.util
import json
import logging
import logging.config
import multiprocessing
import os
import shutil
import signal
import socket
import sys
import traceback
from dataclasses import replace

import pytest
from tests.agents import new_agent
from tests.marks import require
from tests.processes import Process
from tests.runtime.server import hosted_agent
from tests.runtime.server.embedded import sees

from actonce import (
    ConfigError,
    FileSink,
    Replica,
    ReplicaFailed,
    SyncClient,
    TaskFailed,
    follow_jsonl,
)
from actonce.core.errors import JournalInUse
from actonce.server.process import target
from actonce_transports.address import Address
from actonce_transports.dialer import connect

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")]
WAIT_S = 90
FORK = multiprocessing.get_context("fork")


def replica_of(agent, data, name="a"):
    return Replica(agent, name=name, data=data, listen="127.0.0.1:0", new=True)


async def outcome(replica, kind, payload=0):
    return await (await replica.submit(kind, payload)).result(WAIT_S)


def last_error(caplog):
    return [record for record in caplog.records if record.levelno == logging.ERROR][-1]


@pytest.mark.slow
async def test_a_worker_process_runs_the_hooks_in_the_folder_of_the_start(tmp_path, caplog):
    start = os.getcwd()
    async with replica_of(hosted_agent.agent, tmp_path / "data") as replica:
        with contextlib.chdir(tmp_path):
            assert await outcome(replica, "folder") == start
        for kind in ("async", "sync"):
            assert await outcome(replica, kind) == [
                f"attempt {kind}",
                "step a",
                "step b",
                "effect c",
                "effect <lambda>",
            ]
        unsure = await replica.submit("pay", None)
        await sees(replica, lambda engine: bool(engine.doubts.of(unsure.id)))
        with pytest.raises(TaskFailed, match="ZeroDivisionError"):
            await outcome(replica, "divide")
    assert last_error(caplog).exc_info[0] is ZeroDivisionError
    assert "in divide" in last_error(caplog).exc_text


def test_a_hook_that_a_worker_does_not_find_is_an_error():
    agent = hosted_agent.agent
    found = target.locate(agent, agent.tasks["sync"])
    assert target.load(found)[1] == agent.hooks
    with pytest.raises(ConfigError, match="does not find the hook added_in_main"):
        target.load(replace(found, hooks=(*found.hooks, "added_in_main")))


async def test_relative_paths_outlast_a_change_of_the_working_folder(tmp_path, monkeypatch):
    agent = new_agent("bot")
    agent.sink("file", FileSink("posts.jsonl"))
    posted = asyncio.Event()
    polled = []

    @agent.around
    def note(call):
        polled.extend([call.name] if call.type == "function" else [])
        yield

    @agent.task("count")
    async def count(ctx, item):
        await ctx.post("file", len(await ctx.step("large", lambda: item["text"] * 50_000)))
        posted.set()

    agent.poll(0.05, kind="count", name="lines")(follow_jsonl("lines.jsonl"))
    (elsewhere := tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path)
    async with replica_of(agent, "data"):
        os.chdir(elsewhere)
        (tmp_path / "lines.jsonl").write_text('{"text": "x"}\n')
        await asyncio.wait_for(posted.wait(), WAIT_S)
    assert json.loads((tmp_path / "posts.jsonl").read_text())["body"] == 50_000
    assert not list(elsewhere.iterdir())
    assert set(polled) == {"lines"}


async def test_a_forked_child_obeys_sigterm_and_does_not_pass_it_on(tmp_path):
    caught = []
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, caught.append, "SIGTERM")
    try:
        async with replica_of(hosted_agent.agent, tmp_path) as replica:
            assert await outcome(replica, "fork") == [-signal.SIGTERM]
    finally:
        loop.remove_signal_handler(signal.SIGTERM)
    assert not caught


@pytest.mark.slow
@pytest.mark.cold_starts
def test_a_forked_child_of_the_command_obeys_sigterm(tmp_path):
    shutil.copy(hosted_agent.__file__, tmp_path / "bot.py")
    command = (sys.executable, "-m", "actonce")
    arguments = ("run", "bot:agent", "--name", "a", "--listen", "127.0.0.1:0", "--json", "--new")
    with Process(tmp_path, *arguments, command=command) as process, SyncClient(process.settled()) as client:
        assert client.submit("fork", 0).result(WAIT_S) == [-signal.SIGTERM]


def exit_code_of(function):
    child = FORK.Process(target=function)
    child.start()
    child.join(WAIT_S)
    return child.exitcode


async def test_a_forked_child_keeps_a_handler_of_the_program_and_cannot_use_the_replica(tmp_path):
    def in_child():
        with pytest.raises(ReplicaFailed, match=r"gunicorn --preload.*actonce run"):
            replica.submit("fork", 0)
        signal.raise_signal(signal.SIGTERM)

    before = signal.signal(signal.SIGTERM, lambda *_: os._exit(7))
    try:
        async with replica_of(hosted_agent.agent, tmp_path) as replica:
            assert exit_code_of(in_child) == 7
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.skipif("config.option.loop == 'uvloop'", reason="the transports always run on asyncio's own loop")
async def test_a_forked_child_does_not_keep_a_dialed_connection_open():
    with socket.create_server(("127.0.0.1", 0)) as server:
        dialed = await connect(Address(*server.getsockname()), asyncio.Protocol, within_s=WAIT_S, anywhere=False)
        child = FORK.Process(target=signal.pause)
        child.start()
        try:
            reader, writer = await asyncio.open_connection(sock=server.accept()[0])
            dialed.close()
            assert await asyncio.wait_for(reader.read(), 30) == b""
            writer.close()
        finally:
            child.kill()
            child.join()


async def test_a_second_replica_on_one_folder_is_told_what_to_do(tmp_path):
    async with replica_of(new_agent("bot"), tmp_path):
        with pytest.raises(JournalInUse, match=r"several workers.*actonce run"):
            await replica_of(new_agent("bot"), tmp_path).__aenter__()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "is_refused"), [("", True), ("thread=False", True), ("thread=False, queue=False", False)]
)
def test_gevent_is_refused_where_a_replica_cannot_run(tmp_path, options, is_refused):
    if importlib.util.find_spec("gevent") is None:
        require("gevent")
    program = f"""
from gevent import monkey
monkey.patch_all({options})
import asyncio, actonce
async def main():
    async with actonce.Replica(actonce.Agent("bot"), name="a", data="data", listen="127.0.0.1:0", new=True):
        pass
asyncio.run(main())
"""
    with Process(tmp_path, "-c", program, command=(sys.executable,)) as process:
        status, _, errors = process.ended()
    assert (status, "ConfigError: a replica needs real threads" in errors) == (is_refused, is_refused)


@pytest.fixture
def enabled_loggers():
    """`dictConfig` disables those of all libraries."""
    loggers = [one for one in logging.root.manager.loggerDict.values() if isinstance(one, logging.Logger)]
    enabled = [one for one in loggers if not one.disabled]
    yield
    for one in enabled:
        one.disabled = False


async def test_the_record_of_a_failure_has_its_exception_even_after_dictconfig(tmp_path, caplog, enabled_loggers):
    agent = new_agent("bot")
    error = ValueError("no such account at https://bank.example/?api_key=0123456789abcdef")

    @agent.task("fail", retries=0)
    async def fail(ctx, _):
        logging.config.dictConfig({"version": 1})
        raise error

    logging.config.dictConfig({"version": 1})
    async with replica_of(agent, tmp_path) as replica:
        assert not logging.getLogger("actonce").disabled
        with pytest.raises(TaskFailed):
            await outcome(replica, "fail")
    record = last_error(caplog)
    assert record.exc_info[1] is error
    assert [frame.name for frame in traceback.extract_tb(record.exc_info[2])] == ["fail"]
    assert "ValueError: no such account" in record.getMessage()
    assert "0123456789abcdef" not in logging.Formatter().format(record)


async def test_a_logger_that_was_disabled_by_name_stays_so(tmp_path, monkeypatch):
    monkeypatch.setattr(logging.getLogger("actonce.handlers"), "disabled", True)
    async with replica_of(new_agent("bot"), tmp_path):
        assert logging.getLogger("actonce.handlers").disabled
