"""The Stripe recipe of `howto/services.md`, as it is printed, with the real library against a mock of Stripe.

The mock follows https://docs.stripe.com/error-low-level: a 429 comes before the key is read, and the first result of a
key is stored and repeated, whether it is a success or an error.
"""

import math
from urllib.parse import parse_qsl, urlsplit

import pytest
from tests.integrations.doubts.recipes import ORDER, recipe, running
from tests.integrations.doubts.services import Api, Service
from tests.marks import require

pytestmark = pytest.mark.slow

DECLINED = {"error": {"type": "card_error", "code": "card_declined", "message": "Your card was declined."}}
THROTTLED = {"error": {"type": "invalid_request_error", "code": "rate_limit", "message": "Too many requests"}}
NO_SEARCH = {"error": {"type": "invalid_request_error", "message": "Search is not available in your region."}}
BROKEN = {"error": {"type": "api_error", "message": "Something went wrong."}}


class Stripe(Service):
    """The options apply to the first request that it performs. Times count from that request."""

    def __init__(self, *, ends="succeeded", is_lost=False, throttles_s=0, refusals=0, search_lag_s=30):
        super().__init__(Requests)
        self.ends = ends
        self.is_lost = is_lost
        self.throttles_s = throttles_s
        self.refusals_left = refusals
        self.search_lag_s = search_lag_s
        self.first_at = math.inf
        self.intents = []
        self.stored = {}

    def perform(self, reference):
        """Create an intent, and return the status and the body of the response."""
        self.first_at = min(self.first_at, self.clock())
        status = {"declined": "requires_payment_method", "processing, 500": "processing"}.get(self.ends, "succeeded")
        number = len(self.intents) + 1
        intent = {"object": "payment_intent", "id": f"pi_{number}", "status": status, "metadata": {"key": reference}}
        self.intents.append(intent)
        if self.ends == "declined":
            return 402, DECLINED
        return (500, BROKEN) if self.ends.endswith("500") else (200, intent)


class Requests(Api):
    is_replayed = False

    def do_POST(self):
        stripe = self.server
        reference = dict(parse_qsl(self.body()))["metadata[key]"]
        key = self.headers["Idempotency-Key"]
        stripe.refusals_left -= 1
        if stripe.refusals_left >= 0 or 0 <= stripe.clock() - stripe.first_at < stripe.throttles_s:
            return self.answer(429, THROTTLED)
        self.is_replayed = key in stripe.stored
        if not self.is_replayed:
            stripe.stored[key] = stripe.perform(reference)
        if self.is_replayed or not stripe.is_lost:
            self.answer(*stripe.stored[key])

    def do_GET(self):
        stripe = self.server
        if stripe.search_lag_s is None:
            return self.answer(400, NO_SEARCH)
        query = dict(parse_qsl(urlsplit(self.path).query))["query"]
        indexed = stripe.intents if stripe.clock() - stripe.first_at >= stripe.search_lag_s else []
        found = [intent for intent in indexed if query == f"metadata['key']:'{intent['metadata']['key']}'"]
        self.answer(200, {"object": "search_result", "data": found, "has_more": False})

    def end_headers(self):
        if self.is_replayed:
            self.send_header("Idempotent-Replayed", "true")
            self.send_header("Stripe-Should-Retry", "false")
        super().end_headers()


@pytest.fixture(params=["as printed", "with the library's retries"])
def pay(request, monkeypatch, tmp_path):
    """A function that runs the recipe against a mock, and returns its task's result, or "waits"."""
    library = require("stripe")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(library, "api_key", "sk_test_local")
    monkeypatch.setattr(library, "default_http_client", library.RequestsClient())
    monkeypatch.setattr(library.HTTPClient, "INITIAL_DELAY", 0)
    file = recipe("stripe", tmp_path)
    if request.param != "as printed":  # as release 0.9.0 has advised
        assert "max_network_retries=0" in file.read_text()
        file.write_text(file.read_text().replace("max_network_retries=0", "max_network_retries=2"))

    def pay(stripe, within):
        monkeypatch.setattr(library, "api_base", stripe.url)
        with stripe, running(file, stripe) as bot:
            task = bot.submit("pay", ORDER)
            bot.skip(within)
            return "waits" if task.state == "running" else task.result()

    return pay


@pytest.mark.parametrize(
    ("options", "within", "result"),
    [
        pytest.param({"is_lost": True}, "10s", "pi_1", id="lost answer"),
        pytest.param({"is_lost": True, "ends": "declined"}, "10s", "declined", id="lost decline"),
        pytest.param({"refusals": 8}, "2m", "pi_1", id="throttled at first"),
        pytest.param({"is_lost": True, "throttles_s": 20}, "1m", "pi_1", id="lost answer, throttled"),
        pytest.param(
            {"is_lost": True, "throttles_s": 900, "search_lag_s": 3000}, "25m", "pi_1", id="lost answer, outage"
        ),
        pytest.param(
            {"is_lost": True, "throttles_s": 20, "ends": "declined"}, "1m", "declined", id="lost decline, throttled"
        ),
        pytest.param({"ends": "500"}, "2m", "pi_1", id="stored 500"),
        pytest.param({"ends": "processing, 500"}, "2m", "pi_1", id="stored 500 of a debit"),
        pytest.param({"is_lost": True, "search_lag_s": None}, "10s", "pi_1", id="no search, lost answer"),
        pytest.param({"ends": "declined", "search_lag_s": None}, "10s", "declined", id="no search, decline"),
        pytest.param(
            {"is_lost": True, "ends": "declined", "search_lag_s": None}, "10s", "declined", id="no search, lost decline"
        ),
        pytest.param(
            {"is_lost": True, "throttles_s": 20, "search_lag_s": None}, "2m", "pi_1", id="no search, throttled"
        ),
        pytest.param({"ends": "500", "search_lag_s": None}, "10m", "waits", id="no search, stored 500"),
    ],
)
def test_a_card_is_charged_once_and_the_handler_hears_the_truth(pay, options, within, result):
    stripe = Stripe(**options)
    assert (pay(stripe, within), len(stripe.intents)) == (result, 1)
