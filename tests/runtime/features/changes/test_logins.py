"""A replay restores the values of a small client, since a token and a cursor look alike."""

import httpx
import pytest
from tests.simulation.replay.deploying import release

from actonce.testing import Harness


class Service:
    token = "morning"

    def check(self, token):
        if token != self.token:
            request = httpx.Request("GET", "https://crm.example")
            raise httpx.HTTPStatusError("refused", request=request, response=httpx.Response(401))


class CrmClient:
    def __init__(self):
        self._token = None
        self.token = ""
        self.headers = {}
        self.calls = 0
        self.cursor = None

    def private(self, service):
        self._token = self._token or service.token
        service.check(self._token)

    def public(self, service):
        self.token = self.token or service.token
        service.check(self.token)

    def header(self, service):
        service.check(self.headers.setdefault("Authorization", service.token))

    def paging(self, service):
        self.private(service)
        self.cursor = f"after {self.cursor}"


def across_an_expiry(method):
    """The result of a task that calls before and after its login expires, and once more after another replay."""
    service = Service()

    def call(client):
        method(client, service)
        client.calls += 1

    async def job(ctx, payload):
        client = CrmClient()
        for name in ("customer", "terms", "offer"):
            await ctx.step(name, call, client)
            await ctx.sleep("1h")
        return client.calls

    with Harness(release(job)) as bot:
        task = bot.submit("job")
        bot.skip("30m")
        service.token = "noon"
        bot.skip("4h")
        return task.result() if task.state == "done" else task.state


@pytest.mark.parametrize("method", [CrmClient.private, CrmClient.public, CrmClient.header, CrmClient.paging])
def test_a_restored_login_that_has_expired_fails_the_task(method):
    assert across_an_expiry(method) == "failed"


def second_page(errors, *, catches=False):
    """The cursor after two pages, of which the second first raises these errors."""

    def next_page(client, may_fail):
        if may_fail and errors:
            raise errors.pop()
        client.cursor = f"after {client.cursor}"

    async def job(ctx, payload):
        client = CrmClient()
        await ctx.step("first", next_page, client, False)
        await ctx.sleep("1h")
        while True:
            try:
                await ctx.step("second", next_page, client, True)
                return client.cursor
            except PermissionError:
                if not catches:
                    raise

    with Harness(release(job, retries=2)) as bot:
        task = bot.submit("job")
        bot.skip("2h")
        if task.state == "failed":
            task.retry()
        return task.result(within="1h")


@pytest.mark.parametrize("count", [0, 1, 2])
def test_a_task_that_succeeds_with_its_cursor_keeps_it(count):
    assert second_page([PermissionError() for _ in range(count)]) == "after after None"


def test_a_handler_that_catches_refusals_keeps_its_cursor():
    assert second_page([PermissionError() for _ in range(5)], catches=True) == "after after None"


@pytest.mark.parametrize("errors", [[PermissionError] * 4, [ValueError] * 3], ids=["refusals", "other errors"])
def test_an_operators_retry_has_the_cursor(errors):
    assert second_page([error() for error in errors]) == "after after None"
