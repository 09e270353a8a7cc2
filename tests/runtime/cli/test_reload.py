"""`actonce dev` reloads on save."""

import os
import py_compile
import signal

import pytest
from tests.processes import WAIT_S, Process

from actonce import SyncClient
from actonce.cli.dev import files as dev_files
from actonce.cli.dev.addresses import PORT_FILE, addresses_from, find_addresses, published
from actonce.cli.dev.files import WatchedFiles, stamp_of
from actonce.lab.processes import free_port

AGENT = """
import asyncio, click, os, pathlib
import words
from actonce import Agent

pathlib.Path("generated.py").write_text(f"# {os.getpid()}")
import generated

agent = Agent("kevin")

@agent.task("speak")
async def speak(ctx, payload):
    import late
    pathlib.Path("generated.py").write_text("")
    return f"{words.WORD} {late.WORD} {os.environ['GREETING']}"

@agent.task("options")
async def options(ctx, payload):
    return [click.get_current_context().params[name] for name in ("slots", "record_inputs")]

async def ask_model():
    print("the model thinks")
    await asyncio.sleep(3600 if words.WORD == "one" else 0)
    return words.WORD

@agent.task("think", retries=0)
async def think(ctx, payload):
    return [await ctx.step("first", lambda: words.WORD), await ctx.step("model", ask_model)]

@agent.task("ask", retries=0)
async def ask(ctx, payload):
    print("it waits")
    return [await ctx.wait_for("approval", returns=object), words.WORD]

async def charge():
    print("the bank charges")
    while not os.path.exists("charged"):
        await asyncio.sleep(0.05)
    return words.WORD

@agent.task("pay", retries=0)
async def pay(ctx, payload):
    return await ctx.effect("charge", charge)
"""


def save_by_rename(file, text):
    """The time stays, so cached bytecode of the same size looks current."""
    before = file.stat()
    draft = file.with_suffix(".tmp")
    draft.write_text(text)
    os.utime(draft, ns=(before.st_atime_ns, before.st_mtime_ns))
    draft.replace(file)


@pytest.mark.slow
def test_an_editing_session(tmp_path):
    port = free_port(3)
    words, late, env = (tmp_path / name for name in ("words.py", "late.py", ".env"))
    (tmp_path / "bot.py").write_text(AGENT)
    late.write_text("WORD = 'late'")
    env.write_text("GREETING=hello\nACTONCE_FOLLOW=1\n")
    with (
        Process(tmp_path, "dev", "bot.py:agent", f"--port={port}", "--env-file=.env") as dev,
        SyncClient(list(addresses_from(port).values()), timeout_s=WAIT_S) as client,
    ):

        def speak():
            return client.submit("speak", None).result(WAIT_S)

        assert "ACTONCE_FOLLOW" in dev.line("dev | ignored in .env")
        assert "bot.py, line 3: ModuleNotFoundError" in dev.line("dev | error")
        words.write_text("WORD = 'one'")
        dev.line("dev | ready")
        assert speak() == "one late hello"
        assert client.submit("options", None).result(WAIT_S) == ["auto", True]

        tasks = {}
        for kind, line in {"think": "the model thinks", "ask": "it waits", "pay": "the bank charges"}.items():
            tasks[kind] = client.submit(kind, None)
            dev.line(line)
        py_compile.compile(words)
        save_by_rename(words, "WORD = 'two'")
        assert dev.line("dev | changed") == "dev | changed: words.py\n"
        dev.line("an effect is under way")
        (tmp_path / "charged").touch()
        dev.line("dev | reloaded")
        assert speak() == "two late hello"
        assert tasks["think"].result(WAIT_S) == ["one", "two"]
        assert tasks["pay"].result(WAIT_S) == "one"

        late.write_text("WORD = (")
        assert "late.py, line 1: '(' was never closed" in dev.line("dev | error")
        env.write_text("GREETING=howdy\nACTONCE_WEIGHT=sk-secret\n")
        assert "'$ACTONCE_WEIGHT' is not a valid integer" in dev.line("dev | error")
        dev.line("the old code keeps serving")
        tasks["ask"].signal("approval", "yes")
        assert tasks["ask"].result(WAIT_S) == ["yes", "two"]

        late.write_text("WORD = 'later'")
        env.write_text("GREETING=howdy\nACTONCE_SLOTS=4\nACTONCE_RECORD_INPUTS=false\n")
        dev.line("dev | reloaded")
        assert speak() == "two later howdy"
        assert client.submit("options", None).result(WAIT_S) == [4, False]
        dev.signal(signal.SIGINT)
        status, rest, errors = dev.ended()
        assert (status, errors) == (0, "")
        assert "dev | changed" not in rest


@pytest.mark.soak
def test_a_library_sees_variables_that_the_agent_sets_before_importing_it(tmp_path):
    bot = tmp_path / "bot.py"
    agent = "import yaml, actonce\nagent = actonce.Agent('kevin')\nagent.task('seen')(lambda ctx, payload: SEEN)\n"
    bot.write_text(f"SEEN = None\n{agent}")
    port = free_port(3)
    with (
        Process(tmp_path, "dev", "bot.py:agent", f"--port={port}") as dev,
        SyncClient(list(addresses_from(port).values()), timeout_s=WAIT_S) as client,
    ):
        dev.line("dev | ready")
        bot.write_text(f"import os, sys\nos.environ['MODE'] = 'x'\nSEEN = 'yaml' in sys.modules\n{agent}")
        dev.line("dev | reloaded")
        assert client.submit("seen", None).result(WAIT_S) is False


@pytest.mark.slow
def test_a_mistyped_file_is_not_waited_for(tmp_path):
    with Process(tmp_path, "dev", "bto.py:agent", f"--port={free_port(3)}") as dev:
        assert dev.ended() == (1, "", "actonce: there is no file bto.py\n")


def test_a_save_in_several_steps_is_one_change(tmp_path, monkeypatch):
    monkeypatch.setattr(dev_files, "QUIET_S", 0)
    file = tmp_path / "bot.py"
    file.write_text("old")
    files = WatchedFiles()
    files.add(str(file), stamp_of(str(file)))
    for step in (lambda: file.rename(tmp_path / "bot.py~"), file.touch, lambda: file.write_text("new")):
        step()
        assert files.take_saved() == []
    assert [files.take_saved() for _ in range(3)] == [[str(file)], [], []]


def test_another_port_is_found_only_while_dev_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with published(7500):
        with published(7600):
            pass
        assert find_addresses() == ["127.0.0.1:7500", "127.0.0.1:7501", "127.0.0.1:7502"]
    PORT_FILE.write_text("7500\n")  # as after kill -9
    assert find_addresses()[0] == "127.0.0.1:7420"
