"""`actonce token`: scoped, conversation and user tokens for the HTTP API."""

from __future__ import annotations

from pathlib import Path

import click

from actonce.cli.client import Client, part
from actonce.cli.credentials import warn
from actonce.cli.options import client_options
from actonce.cli.show import cell, print_json, print_lines, print_rows
from actonce.core.auth.conversation_tokens import LIFETIME, PREFIX
from actonce.core.auth.tokens import token_id
from actonce.core.durations import read_seconds
from actonce.core.times import read_time_s

COLUMNS = ("id", "name", "scopes", "state", "created", "expires")


@click.group(epilog="Example: actonce token create --scope read --name prometheus --expires 90d")
def token() -> None:
    """Create, mint, list and revoke access tokens.

    A token gives a program a part of the HTTP API, on every replica, without the secret. These commands need the
    secret or an admin token; for those of conversations and users, a submit or chat token is enough.

    If a command gets both a token and the secret, a flag wins over the environment, and otherwise the token wins. A
    mesh without a secret needs no token from local programs, but still limits a token to its scopes.
    """


def _read_expiry(context: click.Context, option: click.Parameter, text: str) -> dict[str, float]:
    if text.lower() == "never":
        return {}
    try:
        return {"expires_at": read_time_s(text)}
    except ValueError as error:
        seconds = read_seconds(text)
        if not seconds:
            raise click.BadParameter(f"{text!r} is neither a duration, such as 30d, nor a time: {error}") from None
        return {"expires_in": seconds}


@token.command(epilog="Example: actonce token create --scope submit --name web --expires 30d > web.token")
@click.option(
    "--scope",
    "scopes",
    multiple=True,
    required=True,
    metavar="SCOPE",
    help="read: see everything, change nothing. submit: submit, signal and call tasks, and get results, streams "
    "and attributes by task id; use chats and mint their tokens. chat: do what the end users of chats may do, and mint "
    "their tokens. hook:PATH: send to that webhook. admin: everything. May be repeated, or a list with commas.",
)
@click.option("--name", default="", metavar="TEXT", help="Who or what the token is for.")
@click.option(
    "--expires",
    default="never",
    show_default=True,
    callback=_read_expiry,
    metavar="DURATION|TIME",
    help="When the token stops working, such as 30d or 2030-01-01T00:00:00Z.",
)
@client_options
def create(
    scopes: tuple[str, ...], name: str, expires: dict[str, float], at: str, secret_file: Path | None, as_json: bool
) -> None:
    """Create a token and print it.

    It is shown only this once: the mesh keeps only its digest. Standard output gets the token alone.
    """
    client = Client(at, secret_file)
    is_secured = client.get("/whoami")["secured"]
    listed = [scope.strip() for given in scopes for scope in given.split(",")]
    created = client.post("/tokens", {"scopes": listed, "name": name, **expires})
    if as_json:
        print_json(created)
    else:
        print_lines([created["token"]])
        until = f"until {cell(created['expires'])}" if created["expires"] else "until it is revoked"
        click.echo(f"created token {cell(created['id'])}, valid {until}; it cannot be shown again", err=True)
    if not is_secured:
        warn("the mesh has no secret, so your local programs get full access without a token")


_lifetime = click.option(
    "--expires", default=LIFETIME, show_default=True, metavar="DURATION", help="How long it works; at most 24h."
)


@token.command(epilog="Example: actonce token mint reply ada --expires 15m")
@click.argument("kind")
@click.argument("conversation")
@_lifetime
@client_options
def mint(kind: str, conversation: str, expires: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print a token for the end user of one conversation.

    It can send to, read, stream, stop and approve in that conversation of the chat KIND, and do nothing else. It is not
    stored or listed, and ends with the token or secret that minted it.
    """
    client = Client(at, secret_file)
    client.conversation_token(kind, conversation, expires_in=expires)
    _print_minted(client.answer, as_json)


@token.command("mint-user", epilog="Example: actonce token mint-user reply ada --expires 15m")
@click.argument("kind")
@click.argument("user")
@_lifetime
@client_options
def mint_user(kind: str, user: str, expires: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Print a token for all chats of one user.

    It can list that user's chats of the kind KIND, begin new ones, and do in each what a conversation token does.
    """
    client = Client(at, secret_file)
    client.user_token(kind, user, expires_in=expires)
    _print_minted(client.answer, as_json)


def _print_minted(minted: dict[str, str], as_json: bool) -> None:
    if as_json:
        print_json(minted)
    else:
        print_lines([minted["token"]])
        click.echo(f"valid until {cell(minted['expires'])}", err=True)


@token.command("list", epilog="Example: actonce token list")
@client_options
def list_tokens(at: str, secret_file: Path | None, as_json: bool) -> None:
    """List the tokens, newest first.

    Expired and revoked ones are included. The tokens themselves are not stored, and so not shown.
    """
    rows = Client(at, secret_file).get("/tokens")
    if not as_json:
        rows = [{**row, "scopes": ",".join(row["scopes"]), "expires": row["expires"] or "never"} for row in rows]
    print_rows(rows, COLUMNS, as_json)


@token.command(epilog="Example: actonce token revoke 3f9a1c0b77de")
@click.argument("key", metavar="ID")
@client_options
def revoke(key: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Revoke a token, given its ID or the token itself.

    It returns once every live member refuses the token. Open streams and waits with it end, and so do the conversation
    tokens that it minted. A replica that is cut off accepts the token until it is back in contact.

    If a cell is down, the command fails, but the other cells refuse the token. That cell refuses it within seconds of
    its return.
    """
    if key.strip().startswith(PREFIX):
        raise click.UsageError(
            "a conversation token is not stored: use `actonce token revoke-conversation` or `revoke-user`, or revoke "
            "the token that minted it"
        )
    revoked = Client(at, secret_file).delete(f"/tokens/{part(token_id(key.strip()) or key)}")
    if as_json:
        print_json(revoked)
    else:
        print_lines([f"revoked token {cell(revoked['id'])}"])


@token.command("revoke-conversation", epilog="Example: actonce token revoke-conversation reply ada")
@click.argument("kind")
@click.argument("conversation")
@client_options
def revoke_conversation(kind: str, conversation: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Revoke all tokens of one conversation.

    It returns once every live member refuses them. Their open streams and waits end, and the turns go on. Tokens that
    are minted afterwards work.
    """
    client = Client(at, secret_file)
    client.revoke_conversation_tokens(kind, conversation)
    if as_json:
        print_json(client.answer)
    else:
        print_lines([f"revoked the tokens of {cell(client.answer['conversation'])}"])


@token.command("revoke-user", epilog="Example: actonce token revoke-user reply ada")
@click.argument("kind")
@click.argument("user")
@client_options
def revoke_user(kind: str, user: str, at: str, secret_file: Path | None, as_json: bool) -> None:
    """Revoke all tokens of one user.

    It works like `revoke-conversation`. The user's chats stay.
    """
    client = Client(at, secret_file)
    client.revoke_user_tokens(kind, user)
    if as_json:
        print_json(client.answer)
    else:
        print_lines([f"revoked the tokens of {cell(client.answer['user'])}"])
