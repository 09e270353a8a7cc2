"""Real clients of the services in `services.py`. Only their timeouts are set, and PyGithub's retry is off.

`order(reference)` places an order and returns the reference as the service confirms it. It is async for httpx and
aiohttp. `lookup(reference)` returns the same, or None. `refusals` is what a user must declare.
"""

import json
import smtplib
import urllib.error
import urllib.request
from email.message import EmailMessage

import httpx
from tests.integrations.doubts.services import Api, Smtp, Stripe
from tests.marks import require


class Client:
    handler = Api
    library = None
    refusals = ()

    def __init__(self, service):
        self.service = service
        self.module = require(self.library) if self.library else None

    def lookup(self, reference):
        return reference if reference in self.references() else None

    def references(self):
        with urllib.request.urlopen(self.service.url) as response:
            return [order["title"] for order in json.load(response)]


class Httpx(Client):
    async def order(self, reference):
        async with httpx.AsyncClient(timeout=self.service.timeout_s) as client:
            response = await client.post(self.service.url, json={"title": reference})
        return response.raise_for_status().json()["title"]


class Requests(Client):
    library = "requests"

    def order(self, reference):
        response = self.module.post(self.service.url, json={"title": reference}, timeout=self.service.timeout_s)
        response.raise_for_status()
        return response.json()["title"]


class Aiohttp(Client):
    library = "aiohttp"

    async def order(self, reference):
        timeout = self.module.ClientTimeout(total=self.service.timeout_s)
        async with self.module.request(
            "POST", self.service.url, json={"title": reference}, timeout=timeout
        ) as response:
            response.raise_for_status()
            return (await response.json())["title"]


class Urllib(Client):
    def order(self, reference):
        body = json.dumps({"title": reference}).encode()
        try:
            with urllib.request.urlopen(self.service.url, body, self.service.timeout_s) as response:
                return json.load(response)["title"]
        except urllib.error.HTTPError as error:
            error.close()
            raise


class PyGithub(Client):
    library = "github"

    def order(self, reference):
        timeout = max(1, int(self.service.timeout_s))
        with self.module.Github(base_url=self.service.url, retry=None, lazy=True, timeout=timeout) as github:
            return github.get_repo("shop/orders").create_issue(reference).title


class StripeClient(Client):
    handler = Stripe
    library = "stripe"

    def connect(self):
        http = self.module.RequestsClient(timeout=self.service.timeout_s)
        return self.module.StripeClient("sk_test_local", base_addresses={"api": self.service.url}, http_client=http)

    def order(self, reference):
        payment = {"amount": 4000, "currency": "eur", "metadata": {"key": reference}}
        return self.connect().v1.payment_intents.create(payment).metadata["key"]

    def lookup(self, reference):
        found = self.connect().v1.payment_intents.search({"query": f"metadata['key']:'{reference}'"})
        return next((payment.metadata["key"] for payment in found.data if payment.status == "succeeded"), None)


class Smtplib(Client):
    handler = Smtp
    refusals = (smtplib.SMTPRecipientsRefused,)

    def order(self, reference):
        message = EmailMessage()
        message["Message-ID"] = f"<{reference}@example.org>"
        with smtplib.SMTP("127.0.0.1", self.service.port, "localhost", self.service.timeout_s) as server:
            server.send_message(message, "shop@example.org", "ann@example.org")
        return reference

    def references(self):
        """Read the server's log, since SMTP has no lookup."""
        return self.service.visible()


class Psycopg(Client):
    handler = None
    library = "psycopg"

    @property
    def refusals(self):
        return (self.module.IntegrityError,)

    def order(self, reference):
        item = "" if self.service.fault == "refusal" else "lamp"
        with self.module.connect(self.service.url) as connection:
            insert = "INSERT INTO orders (key, item) VALUES (%s, %s) RETURNING key"
            return connection.execute(insert, (reference, item)).fetchone()[0]

    def references(self):
        with self.module.connect(self.service.url, autocommit=True) as connection:
            return [key for (key,) in connection.execute("SELECT key FROM orders")]


CLIENTS = {
    "httpx": Httpx,
    "requests": Requests,
    "aiohttp": Aiohttp,
    "urllib": Urllib,
    "pygithub": PyGithub,
    "stripe": StripeClient,
    "smtplib": Smtplib,
    "psycopg": Psycopg,
}
