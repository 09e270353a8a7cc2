"""`actonce init`: write a small chat agent and its test."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import click

from actonce.cli.failure import Failure

BOT = '''\
import asyncio
import os

from actonce import Agent, Context

agent = Agent("bot")
agent.chat("reply", history="client")  # for OpenAI's, Vercel's and AG-UI's clients


async def ask_model(ctx: Context, messages: list[dict]) -> str:
    """Call your model here, and emit its tokens as they arrive."""
    contents = [message["content"] for message in messages if message["role"] == "user"]
    said = [content if isinstance(content, str) else "(a file)" for content in contents]
    answer = f"Process {os.getpid()} here. You said: {', then '.join(said)}"
    for character in answer[:200]:
        ctx.emit(character)
        await asyncio.sleep(0.02)
    return answer


@agent.task("reply", conversation=lambda message: message["chat"], on_changed="adapt")  # each chat runs in order
async def reply(ctx: Context, message: dict) -> str:
    messages = message.get("messages") or [{"role": "user", "content": message["text"]}]  # the chat so far
    return await ctx.step("model", ask_model, ctx, messages)  # once finished, never repeated
'''

TEST = """\
from dotenv import load_dotenv

load_dotenv()  # the keys in .env, which bot.py may need when it is imported

from bot import agent  # noqa: E402


def test_a_turn_survives_a_crash(run_agent):
    bot = run_agent(agent, strict=True)  # also fails on what would stop a task after a long wait
    bot.crash(at="during step model")
    turn = bot.submit("reply", {"chat": "ada", "text": "hello"})
    assert turn.result().endswith("You said: hello")
"""

IGNORED = "actonce-data/\n.env\n.venv/\n__pycache__/\n"


@click.command(epilog="Example: actonce init my-bot")
@click.argument("folder", default=".", type=click.Path(path_type=Path, file_okay=False))
def init(folder: Path) -> None:
    """Write a small chat agent and its test.

    FOLDER, by default the current one, gets bot.py and test_bot.py, and a .gitignore unless it has one. If either
    Python file exists, nothing is written. The agent needs no API key.
    """
    files = {folder / "bot.py": BOT, folder / "test_bot.py": TEST}
    for file in files:
        if os.path.lexists(file):
            raise Failure(f"{file} exists, so nothing was written: name a new folder, as in `actonce init my-bot`")
    if not os.path.lexists(folder / ".gitignore"):
        files[folder / ".gitignore"] = IGNORED
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for file, text in files.items():
            with file.open("x", encoding="utf-8") as output:
                output.write(text)
            click.echo(f"wrote {file}")
    except OSError as error:
        raise Failure(f"{error.filename or folder} cannot be written: {error.strerror}") from None
    click.echo("\nNext:")
    if folder != Path():
        click.echo(f"  cd {shlex.quote(str(folder))}")
    click.echo("  actonce dev bot.py:agent  # three replicas, which reload when you save")
    click.echo("  actonce chat              # in a second terminal")
    click.echo("  pytest                    # after `pip install pytest`")
