"""`actonce doubts`: list and resolve in-doubt effects."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import Client, part
from actonce.cli.options import client_options
from actonce.cli.show import limit_option, print_json, print_rows

ANSWERED = {
    "posted": "counts as posted",
    "skipped": "is skipped",
    "resend": "is sent again, once: now if its handler waits for it, else when its task is retried",
}


@click.group(epilog="Example: actonce doubts list")
def doubts() -> None:
    """List and resolve in-doubt effects.

    An effect is in doubt when a replica died between sending it and recording the response, and the sink cannot tell
    whether it arrived. A task with on_doubt="ask" waits for your decision. The other rules resolve most cases
    automatically.
    """


@doubts.command("list", epilog="Example: actonce doubts list --all --json")
@click.option("--all", "settled", is_flag=True, help="Include resolved effects, with their resolution.")
@limit_option
@client_options
def list_doubts(settled: bool, limit: int, at: str, secret_file: Path | None, as_json: bool) -> None:
    """List in-doubt effects.

    Each row shows the effect, what it waits for, its sink, when it was sent, and its body.
    """
    rows = Client(at, secret_file).rows("/doubts", {"all": str(int(settled))}, limit=limit)
    columns = ("effect", "waits", *(("settled",) if settled else ()), "sink", "since", "sent_by", "body")
    print_rows(rows, columns, as_json)


@doubts.command(epilog="Example: actonce doubts resolve 'pay/order-7/#1' --posted")
@click.argument("effect")
@click.option("--posted", "answer", flag_value="posted", help="It happened. The handler continues without a receipt.")
@click.option(
    "--resend", "answer", flag_value="resend", help="It did not happen, or a duplicate is harmless. Send it once more."
)
@click.option("--skip", "answer", flag_value="skip", help="Do not send it. The handler continues.")
@client_options
def resolve(effect: str, answer: str | None, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Record what happened to an in-doubt effect.

    Any replica takes the answer for EFFECT. If two answers conflict, the one that sends nothing wins. An answer
    covers one send: if that also ends in doubt, you are asked again.
    """
    if answer is None:
        raise click.UsageError("give one of --posted, --resend, --skip")
    resolution = Client(at, secret_file).post(f"/doubts/{part(effect)}", {"answer": answer})
    if as_json:
        print_json(resolution)
    else:
        click.echo(f"{resolution['effect']} {ANSWERED[resolution['answer']]}")
