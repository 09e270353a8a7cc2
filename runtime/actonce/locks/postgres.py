"""PostgreSQL (13 or later) as lock service: registers are the rows of one table, which is created on first use.

Each request is one message on a connection of its own, and the server runs it as one transaction. So a pooler may stand
in between, and a replica that freezes in the middle of a request holds no row. Rows are never removed.

Not promised: anything after a failover to an asynchronous standby that lacks the last writes, or with `fsync=off`.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - psycopg runs on asyncio alone
import socket
import ssl
from contextlib import suppress
from typing import Any

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict

from actonce.core.errors import ConfigError
from actonce.core.lock_address import LockAddress
from actonce.core.lock_service import REQUEST_S, LockConflict, LockError, LockRefused, LockUnreachable, Register
from actonce_transports import Tls

TABLE = "actonce_locks (key text PRIMARY KEY, value bytea NOT NULL, revision bigint NOT NULL)"

# These last for one transaction, so they override the server's defaults and leave a pooled connection as it was.
# At a stricter isolation level, the loser of two writes would get an error in place of an empty result.
# Without the time limit, each request that we give up would keep a connection of the server while it waits for a lock.
SETTINGS = (
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "
    "SET LOCAL synchronous_commit = on; "
    f"SET LOCAL statement_timeout = {REQUEST_S * 1000:.0f}; "
)

# A standby refuses FOR UPDATE, so its stale rows are never read, whatever a pooler has said about the server.
SELECT = "SELECT value, revision FROM actonce_locks WHERE key = %s FOR UPDATE"
INSERT = "INSERT INTO actonce_locks VALUES (%s, %s, 1) ON CONFLICT DO NOTHING RETURNING revision"
UPDATE = (
    "UPDATE actonce_locks SET value = %s, revision = revision + 1 WHERE key = %s AND revision = %s RETURNING revision"
)

NO_ANSWER = f"no answer within {REQUEST_S:g} s"
WRONG_CREDENTIALS = ("authentication failed", "no password supplied")
"""libpq reports a failure to connect only as text."""

Row = tuple[Any, ...]


class PostgresLocks:
    """`LockService` on a database."""

    def __init__(self, address: LockAddress, *, tls: Tls | None = None) -> None:
        """
        Raises:
            ConfigError: libpq does not accept the parameters of the URL.
        """
        self.where = address.where
        self._options = _connection_options(address, tls or Tls())

    async def get(self, key: str) -> Register | None:
        """As `LockService`."""
        row = await self._request(SELECT, (key,))
        return None if row is None else Register(value=row[0], revision=row[1])

    async def put(self, key: str, value: bytes, expected: int) -> int:
        """As `LockService`."""
        if expected == 0:
            row = await self._request(INSERT, (key, value))
        else:
            row = await self._request(UPDATE, (value, key, expected))
        if row is None:
            raise LockConflict(key)
        return int(row[0])

    async def aclose(self) -> None:
        """As `LockService`. No connection outlives its request."""

    async def _request(self, statement: str, values: Row) -> Row | None:
        """The statement's row, in time. After a silence, the next request begins at the next host."""
        options = self._options
        try:
            return await _ask(options, statement, values)
        except TimeoutError, errors.ConnectionTimeout, errors.QueryCanceled:
            self._options = _with_next_host_first(options)
            raise LockUnreachable(NO_ANSWER) from None
        except psycopg.Error as error:
            raise _to_lock_error(error) from None


async def _ask(options: dict[str, Any], statement: str, values: Row) -> Row | None:
    """Connect and run the statement. Raises `TimeoutError` after `REQUEST_S`."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + REQUEST_S
    async with asyncio.timeout_at(deadline):
        # Only a cursor that fills in the values itself can send several statements as one message.
        connection = await psycopg.AsyncConnection.connect(
            autocommit=True, cursor_factory=psycopg.AsyncClientCursor, **options
        )
    has_hung_up = False

    def hang_up() -> None:
        # If we cancelled the task, psycopg would ask the server to cancel the statement, and wait for that. The server
        # would also stop waiting for its synchronous standby, and show a write that a failover can lose.
        nonlocal has_hung_up
        has_hung_up = True
        with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(connection.fileno())) as duplicate:
            duplicate.shutdown(socket.SHUT_RDWR)

    timer = loop.call_at(deadline, hang_up)
    try:
        try:
            return await _run(connection, statement, values)
        except errors.UndefinedTable:
            await _create_table(connection)
            return await _run(connection, statement, values)
    except psycopg.Error:
        if has_hung_up:
            raise TimeoutError from None
        raise
    finally:
        timer.cancel()
        await connection.close()


async def _run(connection: Any, statement: str, values: Row) -> Row | None:
    """The first row of the statement, once it is committed."""
    cursor = await connection.execute(SETTINGS + statement, values)
    while cursor.nextset():  # each of the settings has a result too
        pass
    row: Row | None = await cursor.fetchone()
    return row


async def _create_table(connection: Any) -> None:
    try:
        await connection.execute(f"{SETTINGS}CREATE TABLE IF NOT EXISTS {TABLE}")
    except errors.UniqueViolation, errors.DuplicateTable, errors.DuplicateObject:
        pass  # the other replica has created it at the same moment
    except (errors.InsufficientPrivilege, errors.InvalidSchemaName) as error:
        raise LockRefused(
            f"this user may not create the table actonce_locks ({_reason(error)}): let the database's owner run "
            f"`CREATE TABLE {TABLE}`, and grant this user SELECT, INSERT and UPDATE on it"
        ) from None


def _to_lock_error(error: Exception) -> LockError:
    reason = _reason(error)
    if isinstance(error, errors.ReadOnlySqlTransaction):
        return LockUnreachable("it is a standby or read-only, and only the primary can answer")
    if isinstance(error, errors.InsufficientPrivilege):
        return LockRefused(f"{reason}: grant this user SELECT, INSERT and UPDATE on it")
    if isinstance(error, psycopg.ProgrammingError):
        return LockRefused(reason)
    if any(words in reason for words in WRONG_CREDENTIALS):
        return LockRefused(f"{reason}: correct the URL, or set ACTONCE_LOCK_USER and ACTONCE_LOCK_PASSWORD")
    return LockUnreachable(reason)


def _reason(error: Exception) -> str:
    """The cause alone, such as `connection refused`. libpq puts the address before it, and advice below it."""
    first_line = str(error).partition("\n")[0]
    cause = first_line.rpartition(" failed: ")[2].removeprefix("FATAL:").strip()
    starts_with_acronym = cause[:2].isupper()
    return cause if starts_with_acronym else cause[:1].lower() + cause[1:]


def _connection_options(address: LockAddress, tls: Tls) -> dict[str, Any]:
    """libpq's parameters. Those that are absent come from its own variables and files, such as ~/.pgpass."""
    url = f"postgresql://{','.join(address.hosts)}/{address.folder}?{address.parameters}"
    try:
        options: dict[str, Any] = conninfo_to_dict(url)
    except psycopg.Error, UnicodeError:  # the message may quote a password
        raise ConfigError(
            "the lock's URL has a parameter that libpq does not know or cannot read: write ?NAME=VALUE&NAME=VALUE "
            "with libpq's names, and percent-encode the values and the password"
        ) from None
    for name, value in (("user", address.user), ("password", address.password)):
        if value:
            options.setdefault(name, value)
    options.setdefault("fallback_application_name", "actonce")
    if "," in options.get("host", ""):
        options["target_session_attrs"] = "read-write"  # pass over the standbys
    if address.tls:
        _require_tls(options, tls)
    return options


def _require_tls(options: dict[str, Any], tls: Tls) -> None:
    """Verify the server, as for the other services. libpq reads the files for each connection, so renewals work."""
    if options.get("sslmode") != "verify-ca":
        options["sslmode"] = "verify-full"
    if tls.ca is not None:
        options["sslrootcert"] = str(tls.ca)
    # The libpq in psycopg's wheels has an OpenSSL of its own, which may not find the authorities of this system.
    options.setdefault("sslrootcert", ssl.get_default_verify_paths().cafile or "system")
    if tls.cert is not None:
        options["sslcert"] = str(tls.cert)
        options["sslkey"] = str(tls.key or tls.cert)


def _with_next_host_first(options: dict[str, Any]) -> dict[str, Any]:
    rotated = dict(options)
    for name in options.keys() & {"host", "hostaddr", "port"}:
        first, *others = options[name].split(",")
        rotated[name] = ",".join([*others, first])
    return rotated
