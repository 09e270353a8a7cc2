"""`actonce hook`: the URL and token for the sender of a webhook."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import check_at
from actonce.cli.options import client_options, read_secret
from actonce.cli.show import print_json, print_lines
from actonce.model.sources import check_path
from actonce.server.http.webhooks import hook_token


@click.command(epilog="Example: actonce hook shop/orders --at example.org:7421 --secret-file ./secret")
@click.argument("path")
@client_options
def hook(path: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print the URL and authorization header of a webhook.

    The header opens the webhook PATH and nothing else. Any replica accepts its events, and an event sent to several
    becomes one task. This command makes no network request. Replicas speak plain HTTP, so put a TLS proxy in front
    of one that is reached over a network.
    """
    check_at(at)
    check_path(path)
    secret = read_secret(secret_file)
    url = f"http://{at}/hook/{path}"
    header = f"Authorization: Bearer {hook_token(secret, path)}" if secret is not None else None
    if as_json:
        print_json({"url": url, "header": header})
    else:
        print_lines([url, header or "no header: without a secret only programs on the replica's own host can send"])
