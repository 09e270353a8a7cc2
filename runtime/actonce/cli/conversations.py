"""`actonce conversations`: list, read, export, delete and erase conversations."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import click

from actonce.cli.client import Client
from actonce.cli.durations import DurationRange
from actonce.cli.options import client_options
from actonce.cli.show import cell, print_json, print_lines, print_rows
from actonce.client.erasure import WAIT_S, await_erasure
from actonce.core.errors import ConfigError
from actonce.core.http_protocol import join_pages


@click.group(epilog="Example: actonce conversations list; actonce conversations show chat 42")
def conversations() -> None:
    """List, read, export, delete and erase conversations.

    A conversation is a task kind and a key. Its tasks run one at a time and share `ctx.conversation`.
    """


@conversations.command("list", epilog="Example: actonce conversations list --kind chat --json")
@click.option("--kind", help="Show only conversations of this task kind.")
@click.option("--limit", default=100, show_default=True, type=click.IntRange(1, 10_000), help="Show at most N rows.")
@click.option("--after", default="", metavar="KIND/KEY", help="Start behind this one, the last of the previous page.")
@client_options
def list_(kind: str | None, limit: int, after: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List the conversations that have memory or unfinished turns."""
    rows = Client(at, secret_file).conversations(kind, after=after, limit=limit)
    print_rows(rows, ("kind", "key", "open_turns", "current_turn", "last_active"), as_json)


@conversations.command(epilog="Example: actonce conversations show chat 42")
@click.argument("kind")
@click.argument("key")
@client_options
def show(kind: str, key: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print the latest failures and the memory of a conversation.

    Values are printed as JSON, a list with one item on each line. --json adds who wrote each value, and when.
    """
    found = _read_all(Client(at, secret_file), kind, key)
    if as_json:
        print_json(found)
        return
    for field in ("conversation", "open_turns", "current_turn", "last_turn", "last_active"):
        click.echo(f"{field.replace('_', ' ')}: {cell(found[field])}")
    for failure in found["failures"]:
        click.echo(f"\n{cell(failure['task'])} ({failure['cause']}): {_printable_json(failure['error'])}")
        for message in failure["messages"]:
            click.echo(f"  {_printable_json(message)}")
    for name, page in found["memory"].items():
        click.echo(f"\n{name} ({page['shape']}):")
        for value in page["value"] if page["shape"] == "list" else [page["value"]]:
            click.echo(f"  {_printable_json(value)}")


@conversations.command(epilog="Example: actonce conversations delete chat 42")
@click.argument("kind")
@click.argument("key")
@client_options
def delete(kind: str, key: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Delete a conversation with its messages and memory.

    It cancels the unfinished turns and waits for their failure hooks. Then it begins an erasure, as `erase` does,
    which revokes its tokens. It refuses that last step while a turn's child is unfinished or a side effect is in doubt.
    The next turn starts with empty memory.
    """
    client = Client(at, secret_file)
    client.delete_conversation(kind, key)
    answer = client.answer
    if as_json:
        print_json(answer)
    else:
        click.echo(f"{answer['conversation']} is deleted; unfinished turns cancelled: {answer['cancelled']}")


@conversations.command(epilog="Example: actonce conversations erase chat 42")
@click.argument("kind")
@click.argument("key")
@click.option("--user", "is_user", is_flag=True, help="KEY is the user of user tokens: erase all their chats.")
@click.option("--status", "only_status", is_flag=True, help="Erase nothing, and report on the latest erasure.")
@click.option(
    "--wait",
    "wait_s",
    type=DurationRange(min=0),
    default=WAIT_S,
    show_default=True,
    help="How long to wait for the replicas that are up.",
)
@client_options
def erase(
    kind: str,
    key: str,
    is_user: bool,
    only_status: bool,
    wait_s: float,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Remove a conversation from the disks of all replicas, for good.

    That includes its turns, their descendants, its memory and its schedules. A replica that is down follows when it
    returns. The exit status is 1 while any replica is pending.

    A running backup, or an archive under repair, also keeps a replica pending. With cells, the row "copies in all
    cells" stays pending while any cell is down, or while `actonce stop` is in force for the agent.

    With --user, thousands of chats may take minutes. If the command times out, repeat it.
    """
    client = Client(at, secret_file)

    async def read() -> Any:
        return (client.user_erasure if is_user else client.erasure)(kind, key)

    begin = client.erase_user if is_user else client.erase_conversation
    status = client.run(read()) if only_status else begin(kind, key, wait=0)
    network = client.router.network
    status = client.run(await_erasure(status, read, wait_s=wait_s, now=network.now, sleep=network.sleep))
    if as_json:
        print_json(status)
    else:
        print_lines(_erasure_lines(status))
    if status["pending"]:
        raise click.exceptions.Exit(1)


def _erasure_lines(status: dict[str, Any]) -> Iterator[str]:
    for name in status["finished"]:
        yield f"{name}: finished"
    for name in status["pending"]:
        yield f"{name}: pending, until it returns or is retired" if name in status["absent"] else f"{name}: pending"
    if status.get("found") is False:
        yield f"nothing of {status['conversation']} was found: check the kind and the key"
    elif status["pending"]:
        yield f"{status['conversation']} is being erased: follow it with --status"
    else:
        yield f"{status['conversation']} is erased"


@conversations.command(epilog="Example: actonce conversations export chat 42 > chat-42.json")
@click.argument("kind")
@click.argument("key")
@client_options
def export(kind: str, key: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print all that is stored of a conversation, as JSON.

    That is its memory, and the payloads, steps, posts, signals and results of its turns and their descendants.
    """
    click.echo(_printable_json(Client(at, secret_file).export_conversation(kind, key)))


def _printable_json(value: object) -> str:
    """JSON in which text of any script stays readable, and nothing can control the terminal."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)


def _read_all(client: Client, kind: str, key: str) -> dict[str, Any]:
    read: Callable[..., Any] = partial(client.conversation, kind, key)
    found: dict[str, Any] = read()
    while "next" in found:
        more = read(after=found.pop("next"))
        found = {**more, "memory": found["memory"] | more["memory"]}
    for name, whole in found["memory"].items():
        while "next" in whole:
            page = read(name=name, after=whole.pop("next"))["memory"].get(name)
            if page is None or page["shape"] != whole["shape"]:
                raise ConfigError(f"{name!r} was deleted while it was read: try again")
            whole |= join_pages(whole, page)
    return found
