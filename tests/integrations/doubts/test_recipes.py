"""The recipes of `howto/services.md`, as they are printed, against services that act and then fail."""

import pytest
from tests.agents import new_agent
from tests.docs.pages import DOCS
from tests.integrations.doubts.recipes import ORDER, recipe, running
from tests.integrations.doubts.services import FAULTS
from tests.marks import others_soak

from actonce import Effect, TaskFailed, idempotency_key
from actonce.testing import Harness

pytestmark = pytest.mark.slow


def using(name):
    return pytest.mark.parametrize("client", [name], indirect=True)


@using("stripe")
@pytest.mark.parametrize("fault", others_soak([None, *FAULTS, "refusal"], but=["5xx", "refusal"]))
def test_stripe_charges_once_or_declines(client, fault, monkeypatch, tmp_path):
    stripe = client.module
    service = client.service
    service.fault = fault
    monkeypatch.setattr(stripe, "api_key", "sk_test_local")
    monkeypatch.setattr(stripe, "api_base", service.url)
    monkeypatch.setattr(stripe, "default_http_client", stripe.RequestsClient(timeout=service.timeout_s))
    with running(recipe("stripe", tmp_path), service) as bot:
        told = bot.submit("pay", ORDER, key="заказ-7").result(within="20m")
    assert (told, len(service.orders())) == (("declined", 0) if fault == "refusal" else ("pi_1", 1))


@using("psycopg")
@pytest.mark.parametrize("fault", FAULTS)
def test_a_row_is_inserted_once(client, fault, monkeypatch, tmp_path):
    service = client.service
    service.query("ALTER TABLE orders ADD UNIQUE (key)")
    service.fault = fault
    monkeypatch.setenv("DATABASE_URL", service.url)
    with running(recipe("psycopg", tmp_path), service) as bot:
        row = bot.submit("order", "lamp").result(within="10m")
        with pytest.raises(TaskFailed, match="CheckViolation"):
            bot.submit("order", "").result()
    assert service.query("SELECT id, item FROM orders") == [(row, "lamp")]


@using("smtplib")
def test_a_mail_in_doubt_waits_for_an_operator(client, monkeypatch):
    service = client.service
    monkeypatch.setenv("SMTP_HOST", f"127.0.0.1:{service.port}")
    monkeypatch.setattr("socket.getfqdn", lambda: "shop.example.org")  # asks no name server
    with running(DOCS.parent / "examples" / "recipes" / "mail_agent.py", service) as bot:
        service.fault = "lost answer"
        task = bot.submit("welcome", "ann@example.org")
        bot.skip("1h")
        task.resolve("posted")
        assert task.state == "done"
    assert len(service.orders()) == 1


@using("stripe")
@pytest.mark.parametrize("point", ["during effect charge", "before return"])
def test_a_stripe_object_keeps_its_fields_but_not_its_api_key(client, point):
    agent = new_agent("shop")
    intents = client.connect().v1.payment_intents

    def charge():
        return intents.create({"amount": 4000, "currency": "eur", "metadata": {"key": idempotency_key()}})

    def find(key):
        return next(iter(intents.search({"query": f"metadata['key']:'{key}'"}).data), None)

    @agent.task("pay", retries=0)
    async def pay(ctx, _):
        payment = await ctx.effect(Effect("charge", lookup=find), charge)
        return [payment.id, payment.metadata.key, sorted(payment)]

    with Harness(agent) as bot:
        bot.crash(at=point)
        told = bot.submit("pay").result(within="10m")
    assert told == ["pi_1", *client.service.orders(), ["id", "metadata", "object", "status"]]
