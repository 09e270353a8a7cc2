"""`actonce hook`: the URL and token for the sender of a webhook."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.credentials import given_token
from actonce.cli.options import client_options, read_secret
from actonce.cli.show import print_json, print_lines
from actonce.cli.target import one_address
from actonce.core.auth.secret_list import parse_secrets
from actonce.core.http_protocol import hook_token
from actonce.model.webhooks import check_path


@click.command(epilog="Example: actonce hook shop/orders --at example.org:7421 --secret-file agent.secret")
@click.argument("path")
@click.option(
    "--in-url",
    is_flag=True,
    help="Put the token into the URL, for a sender that cannot set a header. Replicas never log it, but a proxy may.",
)
@client_options
def hook(path: str, in_url: bool, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print the URL and authorization header of a webhook.

    The header opens the webhook PATH and nothing else; a webhook with a signature needs none. Any replica accepts its
    events, and an event sent to several becomes one task. This command makes no network request. The header lasts
    as long as the secret; for one that can be revoked, use `actonce token create --scope hook:PATH`. If the secret
    file lists several secrets, the header is derived from the last one.
    """
    at = one_address(at, "hook")
    check_path(path)
    secret = read_secret(secret_file)
    if secret is None and given_token() is not None:
        raise click.UsageError(f"this needs the secret; or use `actonce token create --scope hook:{path}`")
    if secret is not None:
        secret = parse_secrets(secret)[-1]  # during a rotation, the one that will stay
    origin = at if "://" in at else f"http://{at}"
    url = f"{origin}/hook/{path}"
    header = f"Authorization: Bearer {hook_token(secret, path)}" if secret is not None else None
    if in_url and secret is not None:
        url = f"{url}?access_token={hook_token(secret, path)}"
        header = None
    if as_json:
        print_json({"url": url, "header": header})
    elif in_url:
        print_lines([url])
    else:
        print_lines([url, header or "no header: without a secret only the replica's own user can send, on its host"])
