"""A blocking HTTP client for a running replica, with one connection for each request."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click
import httpx

from actonce.cli.options import read_secret
from actonce.core.errors import ActonceError, ConfigError, PayloadTooLarge
from actonce.core.settings import REQUEST_BYTES_MAX
from actonce.server.http.api import ROWS_MAX, http_token
from actonce.server.http.pages import DAMAGED_HEADER
from actonce_transports import TransportError
from actonce_transports.address import parse_address

ANSWER_TIMEOUT_S = 15.0
"""Time limit of one request; longer than the replica's own `Settings.submit_timeout_s`."""


def part(name: str) -> str:
    """Quote a name as one path segment. Dots are quoted too, because HTTP clients normalise `..` away."""
    return quote(name, safe="").replace(".", "%2E")


def check_at(at: str) -> None:
    """Check the value of --at.

    Raises:
        ConfigError: it is not an address.
    """
    try:
        parse_address(at)
    except TransportError as error:
        raise ConfigError(f"--at {at}: {error}") from None


class NoAnswer(ActonceError):
    """The replica could not be reached."""


class BrokenOff(NoAnswer):
    """The request was sent but not answered, so it may have been carried out."""


class Refused(ActonceError):
    """The replica answered with an error."""

    def __init__(self, reason: str, status: int, answer: dict[str, Any] | None = None) -> None:
        super().__init__(reason)
        self.status = status
        self.answer = answer or {}


class Client:
    """The HTTP API of one replica."""

    def __init__(self, at: str, secret_file: Path | None) -> None:
        """
        Raises:
            ConfigError: `at` is no address, or the secret cannot be read.
        """
        check_at(at)
        self.at = at
        secret = read_secret(secret_file)
        self._headers = {"Content-Type": "application/json"}
        if secret is not None:
            self._headers["Authorization"] = f"Bearer {http_token(secret)}"

    def get(self, path: str, query: dict[str, str] | None = None, *, wait_s: float = 0.0) -> Any:
        """Return the JSON body of the response.

        Raises:
            NoAnswer: nothing answers at the address, or it is not a replica.
            Refused: the replica answered with an error.
        """
        return self._answer("GET", path, ANSWER_TIMEOUT_S + wait_s, params=query)[1]

    def rows(self, path: str, query: dict[str, str], *, limit: int) -> list[dict[str, Any]]:
        """The first `limit` rows of a listing, following its pages. Raises as `get` does.

        Says on stderr if damaged archive rows may be missing from them.
        """
        rows: list[dict[str, Any]] = []
        while True:
            page_rows = min(limit - len(rows), ROWS_MAX)
            response, page = self._answer("GET", path, ANSWER_TIMEOUT_S, params={**query, "limit": str(page_rows)})
            rows += page
            link = response.links.get("next")
            if link is None or len(rows) >= limit:
                break
            query = {**query, "cursor": httpx.URL(link["url"]).params["cursor"]}
        if DAMAGED_HEADER in response.headers:
            click.echo("this list may be incomplete: the archive has damaged rows; see `actonce status`", err=True)
        return rows

    def post(self, path: str, body: object, *, wait_s: float = 0.0) -> Any:
        """Like `get`, for requests that change something.

        Raises:
            PayloadTooLarge: the body is larger than a replica accepts.
        """
        # Not httpx's encoder: the replica itself explains a value that it cannot store.
        packed = json.dumps(body, ensure_ascii=False).encode("utf-8", "backslashreplace")
        if len(packed) > REQUEST_BYTES_MAX:
            raise PayloadTooLarge(f"{len(packed):,} bytes to send; a replica reads at most {REQUEST_BYTES_MAX:,}")
        return self._answer("POST", path, ANSWER_TIMEOUT_S + wait_s, content=packed)[1]

    def outcome(self, task: str, wait_s: float) -> Any:
        """The outcome of a task, or None if it has none within `wait_s`, which is at most 60."""
        try:
            return self.get(f"/result/{part(task)}", {"wait": str(wait_s)}, wait_s=wait_s)
        except Refused as refused:
            if refused.status == httpx.codes.NOT_FOUND:
                return None
            raise

    def ready(self) -> tuple[bool, list[str] | None]:
        """Whether the replica is ready, and its warnings. These are None without the mesh's secret."""
        response, answer = self._answer("GET", "/readyz", ANSWER_TIMEOUT_S, allowed=(503,))
        return response.status_code == httpx.codes.OK, answer.get("degraded")

    def _answer(
        self, method: str, path: str, timeout_s: float, *, allowed: tuple[int, ...] = (), **arguments: Any
    ) -> tuple[httpx.Response, Any]:
        url = f"http://{self.at}{path}"
        try:
            # No proxy from the environment: talk to the replica directly.
            with httpx.Client(trust_env=False, timeout=timeout_s, headers=self._headers) as client:
                response = client.request(method, url, **arguments)
                answer = response.json()
        except (httpx.ConnectError, httpx.ConnectTimeout):
            raise NoAnswer(
                f"nobody answers at {self.at}: start a replica there, or give another address with --at"
            ) from None
        except httpx.TimeoutException:
            raise BrokenOff(f"{self.at} took the connection and did not answer within {timeout_s:g} s") from None
        except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
            if isinstance(error, httpx.NetworkError) or "disconnected" in str(error):
                raise BrokenOff(f"{self.at} closed the connection before it answered: ask another replica") from None
            raise NoAnswer(f"what answers at {self.at} is not a replica of Actonce") from None
        if response.is_success or response.status_code in allowed:
            return response, answer
        reason = answer.get("error") if isinstance(answer, dict) else None
        if not isinstance(reason, str):
            raise NoAnswer(f"what answers at {self.at} is not a replica of Actonce")
        if response.status_code == httpx.codes.UNAUTHORIZED and "Authorization" in self._headers:
            reason = f"the replica at {self.at} has a different secret from the one in --secret-file"
        raise Refused(reason, response.status_code, answer)
