"""The world outside the bots: a database, a folder, an HTTP service on loopback and the calendar."""

import os
import sqlite3
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.scripted_server import Request, Response, ScriptedServer, json_response

SCHEMA = """
create table products (name, price, stock);
insert into products values ('lamp', 40, 5), ('desk', 250, 2);
create table orders (id, item);
create table carts (customer, bought);
insert into carts values ('ada', 0);
create table coupons (code, customer);
create table staff (name, open_tickets, solved);
insert into staff values ('kim', 1, 0), ('lee', 2, 0);
create table waitlist (name);
insert into waitlist values ('ada'), ('bob'), ('cyd');
create table reservations (guest, day);
create table invoices (number, customer, paid);
insert into invoices values (41, 'bob', 0);
create table subscribers (email);
insert into subscribers values ('bob@example.com'), ('cyd@example.com'), ('dan@example.com');
create table sales (amount);
insert into sales values (120), (80);
"""

pages: dict[str, Any] = {}
"""What the service answers to GET, by path."""
received: list[tuple[str, Any]] = []
"""The path and body of each POST."""


def folder() -> Path:
    return Path(os.environ["BOT_FOLDER"])


def api(path: str) -> str:
    return os.environ["BOT_API"] + path


def sql(statement: str, *values: object) -> list[Any]:
    with closing(sqlite3.connect(folder() / "bot.db")) as db, db:
        return db.execute(statement, values).fetchall()


def posted(path: str) -> list[Any]:
    return [body for where, body in received if where == path]


def next_day() -> None:
    """Move the local date on by a day. It changes the time zone, so that the bots keep the real clock functions."""
    os.environ["TZ"] = "EAST-12"
    time.tzset()


def answer(request: Request) -> Response:
    if request.method == "GET":
        return json_response(pages[request.path])
    received.append((request.path, request.json()))
    return json_response({"id": f"ref-{len(received)}"})


@contextmanager
def fresh() -> Iterator[None]:
    """Start the service and fill a new folder and database, for one run."""
    with tempfile.TemporaryDirectory() as path, ScriptedServer(answer) as server:
        try:
            with patch.dict(os.environ, BOT_FOLDER=path, BOT_API=server.url, TZ="WEST+12", no_proxy="127.0.0.1"):
                time.tzset()
                fill()
                yield
        finally:
            time.tzset()


def fill() -> None:
    received.clear()
    pages.clear()
    pages["/tickets/7"] = {"status": "open"}
    pages["/slots"] = ["09:00", "10:00", "11:00"]
    pages["/rooms/oslo"] = {"hotel": "Fjord", "price": 130}
    pages["/rates"] = {"USD": 1.1}
    pages["/metrics/visits"] = 900
    pages["/metrics/signups"] = 30
    with closing(sqlite3.connect(folder() / "bot.db")) as db:
        db.executescript("pragma synchronous = off;" + SCHEMA)
    (folder() / "faq.json").write_text('{"returns": "You have 30 days."}')
    (folder() / "policy.json").write_text('{"refund_limit": 50}')
    (folder() / "done").mkdir()
    (folder() / "inbox").mkdir()
    for name in ("invoice", "party", "question"):
        (folder() / "inbox" / f"{name}.txt").write_text(f"About the {name}")
