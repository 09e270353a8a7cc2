"""`actonce memory`: read and edit the agent's memory."""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import click

from actonce.cli.client import Client, part
from actonce.cli.options import client_options
from actonce.cli.show import print_json, print_rows
from actonce.cli.terminal import print_document
from actonce.core.errors import ConfigError
from actonce.core.settings import REQUEST_BYTES_MAX
from actonce.core.times import moment
from actonce.rows import MemoryName
from actonce_transports.files import read_stream


@click.group(epilog="Example: actonce memory ls; actonce memory get mood; actonce memory history mood")
def memory() -> None:
    """Read and edit the agent's shared memory.

    This is what handlers write with `ctx.memory`.
    """


@memory.command(epilog="Example: actonce memory ls users/ --json")
@click.argument("prefix", default="")
@click.option("--limit", default=100, show_default=True, type=click.IntRange(1, 10_000), help="Show at most N names.")
@click.option("--after", default="", metavar="NAME", help="Start behind this name, the last of the previous page.")
@client_options
def ls(prefix: str, limit: int, after: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List the names that start with PREFIX."""
    rows = Client(at, secret_file).memory_names(prefix, limit=limit, after=after)
    counted = [{**row, "values": _count(row)} for row in rows]
    print_rows(rows if as_json else counted, ("name", "shape", "values", "conflicts"), as_json)


def _count(row: MemoryName) -> str | int:
    if row.get("damaged"):
        return "damaged"
    return f"{row['values']}+" if row.get("more") else int(row["values"])


def _read_pages(client: Client, name: str) -> dict[str, Any]:
    """The whole value under a name."""
    found: dict[str, Any] = client.get(f"/memory/{part(name)}")
    while "next" in found:
        page = client.get(f"/memory/{part(name)}", {"after": found.pop("next")})
        if page["shape"] != found["shape"]:
            raise ConfigError(f"{name!r} changed its type while it was read: try again")
        if isinstance(found["value"], list):
            found["value"] += page["value"]
        else:
            found["value"] |= page["value"]
        found["sources"] |= page["sources"]
        found["conflicts"] += page["conflicts"]
        if "next" in page:
            found["next"] = page["next"]
    return found


@memory.command(epilog="Example: actonce memory get mood")
@click.argument("name")
@click.option(
    "--file", type=click.Path(dir_okay=False, allow_dash=True), help="Write a text to this file, exactly. - is stdout."
)
@client_options
def get(name: str, file: str | None, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print the value under NAME.

    Values are printed as JSON, and texts as they are. --json adds who wrote the value, when, and any conflicts.
    """
    found = _read_pages(Client(at, secret_file), name)
    if file is not None:
        _write_file(file, found)
        return
    if as_json:
        print_json(found)
        return
    if found["shape"] == "text":
        print_document(found["value"])
    else:
        print_json(found["value"])
    for conflict in found.get("conflicts", ()):
        where = f"{name}[{conflict['member']}]" if conflict["member"] else name
        click.echo(f"conflict: {where} has concurrent values; readers get the first of these:", err=True)
        for value in conflict["values"]:
            text = json.dumps(value["value"], ensure_ascii=False)
            click.echo(f"  {text} by {value['replica']}, {value['task'] or 'a person'}", err=True)


def _write_file(file: str, found: dict[str, Any]) -> None:
    if found["shape"] != "text":
        raise ConfigError(f"{found['name']!r} is a {found['shape']}, and --file is for a text: redirect the output")
    text: str = found["value"]
    if file == "-":
        click.echo(text if sys.stdout.isatty() else text.encode(), nl=False)  # a terminal gets it escaped
        return
    try:
        Path(file).write_bytes(text.encode())
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror}") from None


def _read_file(file: BinaryIO) -> str:
    """Keep line ends and a byte order mark, so that an export has the same bytes."""
    try:
        data = read_stream(file, REQUEST_BYTES_MAX)  # only the replica knows how large this text may be
    except OSError as error:
        raise ConfigError(f"the file cannot be read: {error.strerror}") from None
    if b"\0" not in data:  # UTF-16 may pass for UTF-8
        with suppress(UnicodeDecodeError):
            return data.decode()
    raise ConfigError("the file is not UTF-8 text: save it as UTF-8")


@memory.command(
    "set",
    epilog="""Example: actonce memory set mood '"good"' --ttl 1h

    After --, VALUE may begin with "-": actonce memory set balance -- -5""",
)
@click.argument("name")
@click.argument("value", required=False)
@click.option("--field", default="", help="Set this field of the map NAME.")
@click.option("--ttl", default=None, help="Expire the value after this long: 90s, 1h, 7d.")
@click.option("--text", is_flag=True, help="NAME is a shared text, and VALUE is its new content.")
@click.option(
    "--file", type=click.File("rb"), help="NAME is a shared text, and this UTF-8 file is its new content. - is stdin."
)
@client_options
def set_(
    name: str,
    value: str | None,
    field: str,
    ttl: str | None,
    text: bool,
    file: BinaryIO | None,
    at: str,
    secret_file: Path | None,
    as_json: bool,
) -> None:
    """Store the JSON VALUE under NAME.

    It replaces every value that this replica knows there, including conflicting ones. With --text, VALUE is plain
    text and only the differing parts are edited, so concurrent edits elsewhere in the text survive.

    `memory get --file` exports a text with the same bytes. If you import that file again, it also replaces what tasks
    have written since the export.
    """
    if file is not None:
        if value is not None:
            raise click.UsageError("give either VALUE or --file")
        value, text = _read_file(file), True
    if value is None:
        raise click.UsageError("Missing argument 'VALUE'.")
    if text and (field or ttl):
        raise ConfigError("a text has neither fields nor a ttl: leave out --field and --ttl")
    if text:
        _edit(name, {"value": value, "text": True}, at, secret_file, as_json)
        return
    try:
        parsed = json.loads(value)
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"VALUE is not JSON ({error}); a text needs its own quotes") from None
    body: dict[str, Any] = {"value": parsed, **({"ttl": ttl} if ttl else {}), **({"field": field} if field else {})}
    _edit(name, body, at, secret_file, as_json)


@memory.command(epilog="Example: actonce memory rm mood")
@click.argument("name")
@click.option("--field", default="", help="Remove only this field of a map, or this member of a set.")
@client_options
def rm(name: str, field: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Delete NAME, of any type and size.

    A concurrent write by another replica survives.
    """
    _edit(name, {"remove": True, **({"field": field} if field else {})}, at, secret_file, as_json)


@memory.command(epilog="Example: actonce memory history mood")
@click.argument("name")
@client_options
def history(name: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List the retained writes to NAME, oldest first.

    Each row shows the replica, the task, and whether the write still counts. A replaced write is kept until its log
    is compacted.
    """
    rows = Client(at, secret_file).get(f"/memory/{part(name)}", {"history": "1"})
    if as_json:
        print_json(rows)
        return
    shown = [
        {
            **row,
            "at": moment(row["at"]),
            "task": row["task"] or None,
            "member": row["member"] or None,
            "what": _describe_write(row),
            "counts": "yes" if row["counts"] else "replaced",
        }
        for row in rows
    ]
    print_rows(shown, ("at", "replica", "task", "member", "what", "counts"), as_json=False)


def _describe_write(row: dict[str, Any]) -> str:
    if "added" in row:
        return f"+{row['added']} -{row['taken_off']} in all"
    return json.dumps(row["value"], ensure_ascii=False) if "value" in row else "(removed)"


def _edit(name: str, body: dict[str, Any], at: str, secret_file: Path | None, as_json: bool) -> None:
    answer = Client(at, secret_file).post(f"/memory/{part(name)}", body)
    if as_json:
        print_json(answer)
    else:
        click.echo(f"{name} is {answer['state']}")
