"""Local services that take an order and then fail: HTTP APIs, a mail server, and a proxy before a real PostgreSQL.

None deduplicates by Actonce's key, so every repeat shows in `orders()`.
"""

import contextlib
import email
import json
import select
import socket
import socketserver
import struct
import threading
import time
from functools import partial
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qsl, urlsplit

FAULTS = ("lost answer", "5xx", "late action")
"""After each, the order has been placed, or will be. The fault "refusal" places none."""
LATE_S = 20
WAIT_S = 30


class Service(socketserver.ThreadingTCPServer):
    """Serves in a `with` block. `fault` strikes the next order, and a late action takes `LATE_S` by `clock`."""

    daemon_threads = True

    def __init__(self, handler):
        super().__init__(("127.0.0.1", 0), handler)
        self.port = self.server_address[1]
        self.url = f"http://127.0.0.1:{self.port}"
        self.fault = None
        self.clock = time.monotonic
        self.references = []
        self.stripe_faults = {}
        self.declined = []
        self._late = []

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
        self.catch_up(early=True)

    @property
    def timeout_s(self):
        """A client's timeout. It is short only if no answer will come."""
        return 0.5 if self.fault == "late action" else WAIT_S

    def take(self, act):
        """Call `act` now, late or never. Return the fault that the answer must show."""
        fault, self.fault = self.fault, None
        if fault == "late action":
            self._late.append((self.clock() + LATE_S, act))
        elif fault != "refusal":
            act()
        return fault

    def take_order(self, reference):
        return self.take(partial(self.references.append, reference))

    def catch_up(self, *, early=False):
        """Perform the late actions that are due, or with `early` all."""
        while self._late and (early or self._late[0][0] <= self.clock()):
            _, act = self._late.pop(0)
            act()

    def visible(self):
        """Return the references that a lookup can see now."""
        self.catch_up()
        return list(self.references)

    def orders(self):
        """Return the reference of every order, once the late ones have been placed."""
        self.catch_up(early=True)
        return self.visible()


def await_hangup(connection):
    with contextlib.suppress(ConnectionError):
        connection.recv(1)


class Api(BaseHTTPRequestHandler):
    """A JSON API in the shape of GitHub's issues: a POST adds a title, and a GET lists the titles."""

    refusal = (422, {"message": "Validation Failed"})

    def do_POST(self):
        order = json.loads(self.body())
        self.conclude(self.server.take_order(order["title"]), order)

    def do_GET(self):
        self.answer(200, [{"title": reference} for reference in self.server.visible()])

    def body(self):
        return self.rfile.read(int(self.headers["Content-Length"])).decode()

    def conclude(self, fault, receipt):
        match fault:
            case None:
                self.answer(200, receipt)
            case "5xx":
                self.answer(504, {"error": {"type": "api_error", "message": "Gateway Timeout"}})
            case "refusal":
                self.answer(*self.refusal)
            case "late action":
                await_hangup(self.connection)

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Stripe(Api):
    """Payment intents. A repeated `Idempotency-Key` charges nothing, and a fault outlasts two retries."""

    refusal = (402, {"error": {"type": "card_error", "code": "card_declined", "message": "Your card was declined."}})

    def do_POST(self):
        reference = dict(parse_qsl(self.body()))["metadata[key]"]
        key = self.headers["Idempotency-Key"]
        faults = self.server.stripe_faults
        if self.server.fault == "refusal":
            self.server.declined.append(self.intent(reference) | {"status": "requires_payment_method"})
        if key not in faults:
            faults[key] = iter([self.server.take_order(reference)] * 3)
        self.conclude(next(faults[key], None), self.intent(reference))

    def do_GET(self):
        query = dict(parse_qsl(urlsplit(self.path).query))["query"]
        intents = [*map(self.intent, self.server.visible()), *self.server.declined]
        found = [intent for intent in intents if query == f"metadata['key']:'{intent['metadata']['key']}'"]
        self.answer(200, {"object": "search_result", "data": found, "has_more": False})

    def intent(self, reference):
        return {"object": "payment_intent", "id": "pi_1", "status": "succeeded", "metadata": {"key": reference}}


class Smtp(socketserver.StreamRequestHandler):
    """A mail server. The reference is the local part of `Message-ID`. SMTP's counterpart of a 5xx is 451."""

    def handle(self):
        with contextlib.suppress(ConnectionError):
            self.say("220 ready")
            for line in self.rfile:
                command = line[:4].upper()
                if command == b"RCPT" and self.server.fault == "refusal":
                    self.server.fault = None
                    self.say("550 no such user")
                elif command != b"DATA":
                    self.say("221 bye" if command == b"QUIT" else "250 ok")
                elif not self.receive():
                    return

    def receive(self):
        """Take a message. Return whether the connection stays open."""
        self.say("354 go on")
        lines = []
        while (line := self.rfile.readline()) != b".\r\n":
            if not line:
                return False
            lines.append(line)
        message_id = email.message_from_bytes(b"".join(lines))["Message-ID"]
        fault = self.server.take_order(message_id.strip().removeprefix("<").partition("@")[0])
        if fault == "late action":
            await_hangup(self.connection)
        if fault in ("lost answer", "late action"):
            return False
        self.say("451 error in processing" if fault == "5xx" else "250 queued")
        return True

    def say(self, line):
        self.wfile.write(f"{line}\r\n".encode())


class PostgresProxy(socketserver.BaseRequestHandler):
    """Passes everything on, until a fault strikes a COMMIT. The counterpart of a 5xx is a server's shutdown."""

    def handle(self):
        self.server.catch_up()
        with socket.socket(socket.AF_UNIX) as database, contextlib.suppress(ConnectionError):
            database.connect(f"{self.server.folder}/.s.PGSQL.5432")
            peers = {self.request: database, database: self.request}
            while True:
                while not (readable := select.select(list(peers), [], [], 0.2)[0]):
                    if self.server.query("SELECT 1 FROM pg_locks WHERE NOT granted"):
                        self.server.catch_up(early=True)  # A repeat waits at a unique index for the late COMMIT.
                source = readable[0]
                data = source.recv(65536)
                if not data:
                    return
                if source is self.request and b"COMMIT" in data and self.server.fault in FAULTS:
                    self.strike(database.dup(), data)
                    return
                peers[source].sendall(data)

    def strike(self, database, request):
        def commit():
            with database:
                database.sendall(request)
                database.recv(65536)

        if self.server.take(commit) == "5xx":
            fields = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection due to administrator command\0\0"
            self.request.sendall(b"E" + struct.pack("!I", len(fields) + 4) + fields)


class Database(Service):
    """An empty table `orders` in the server of `tests.integrations.postgres`."""

    def __init__(self, folder):
        super().__init__(PostgresProxy)
        self.folder = folder
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}"
        self.query("DROP TABLE IF EXISTS orders")
        self.query("CREATE TABLE orders (id serial, key text, item text CHECK (item <> ''))")

    def query(self, sql):
        import psycopg

        with psycopg.connect(host=self.folder, user="postgres") as connection:
            cursor = connection.execute(sql)
            return cursor.fetchall() if cursor.description else None

    def visible(self):
        self.catch_up()
        return [key for (key,) in self.query("SELECT key FROM orders")]
