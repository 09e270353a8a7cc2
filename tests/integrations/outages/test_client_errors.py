"""What the errors of real clients mean: may the service have acted, and can waiting help?

The clients of AWS and Google are large, so the test extra lacks them. The soak tier tries them if they are installed.
"""

import asyncio
import json
import socket
import urllib.error
import urllib.request
from contextlib import closing, contextmanager

import httpx
import pytest
from tests.marks import require
from tests.scripted_server import ScriptedServer

from actonce.core.outage_errors import call_verdict, is_answer_lost, outage_wait_s

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:Inheritance class AiohttpClientSession")]

HANG_UP = b""
CUT_BODY = b'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 99\r\n\r\n{"id"'


def answer(status, *headers, **details):
    body = json.dumps({"message": "no", "error": {"code": status, "message": "no", **details}, **details})
    usual = ("Content-Type: application/json", f"Content-Length: {len(body)}", "Connection: close")
    return "\r\n".join([f"HTTP/1.1 {status} No", *usual, *headers, "", body]).encode()


@contextmanager
def service(*answers):
    """Yield the URL of a server that repeats the last of its answers. Without any, it refuses connections."""
    pending = list(answers)

    if not answers:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            yield f"http://127.0.0.1:{closed.getsockname()[1]}"
        return
    with ScriptedServer(lambda request: pending.pop(0) if len(pending) > 1 else pending[0]) as server:
        yield server.url


@pytest.fixture(autouse=True)
def only_local(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


def with_httpx(url):
    httpx.post(url, json={}, follow_redirects=True).raise_for_status()


def with_async_httpx(url):
    async def post():
        async with httpx.AsyncClient() as client:
            (await client.post(url, json={})).raise_for_status()

    asyncio.run(post())


def with_requests(url):
    require("requests").post(url, json={}).raise_for_status()


def with_aiohttp(url):
    async def post():
        async with require("aiohttp").request("POST", url, json={}, raise_for_status=True) as response:
            await response.read()

    asyncio.run(post())


def with_urllib(url):
    try:
        with urllib.request.build_opener().open(url, b"{}") as response:
            response.read()
    except urllib.error.HTTPError as error:
        error.close()
        raise


def with_stripe(url):
    client = require("stripe").StripeClient("sk_test_local", base_addresses={"api": url}, max_network_retries=0)
    client.v1.customers.create({"name": "Ann"})


def with_pygithub(url):
    with require("github").Github(base_url=url, retry=None, lazy=True) as github:
        github.get_repo("shop/orders").create_issue("lamp")


def with_openai(url, retries=0):
    with require("openai").OpenAI(base_url=url, api_key="local", max_retries=retries) as client:
        client.post("/batches", body={}, cast_to=object)


def with_boto3(url, retries=0):
    session = pytest.importorskip("boto3").Session("local", "local", region_name="us-east-1")
    config = pytest.importorskip("botocore.config").Config(retries={"max_attempts": retries})
    with closing(session.client("dynamodb", endpoint_url=url, config=config)) as client:
        client.put_item(TableName="orders", Item={})


def gemini(url):
    return pytest.importorskip("google.genai").Client(vertexai=False, api_key="local", http_options={"base_url": url})


def with_gemini(url):
    with gemini(url) as client:
        client.models.generate_content(model="local", contents="Hello")


def with_async_gemini(url):
    async def ask(client):
        async with client.aio:
            await client.aio.models.generate_content(model="local", contents="Hello")

    with gemini(url) as client:
        asyncio.run(ask(client))


def with_calendar(url):
    build = pytest.importorskip("googleapiclient.discovery").build
    http = pytest.importorskip("httplib2").Http(proxy_info=None)  # with it, no credentials are looked for
    with build("calendar", "v3", http=http, static_discovery=True, client_options={"api_endpoint": url}) as calendar:
        calendar.events().insert(calendarId="primary", body={}).execute()


def with_psycopg(url):
    require("psycopg").connect(url.replace("http", "postgresql"))


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


def judged(call, *answers, **options):
    """Return the verdict, whether the answer was lost, and the wait of an outage."""
    with service(*answers) as url:
        try:
            call(url, **options)
        except Exception as error:
            return call_verdict(error), is_answer_lost(error), outage_wait_s(error)
    pytest.fail("the call has succeeded")


LIGHT = [
    with_httpx,
    with_async_httpx,
    with_requests,
    with_aiohttp,
    with_urllib,
    with_stripe,
    with_pygithub,
    with_openai,
]
HEAVY = [with_boto3, with_gemini, with_async_gemini, with_calendar]
FAULTS = {
    "no connection": ([], ("retry", False, 0)),
    "429": ([answer(429, "Retry-After: 7")], ("retry", False, 7)),
    "503 with a time": ([answer(503, "Retry-After: 7")], ("retry", False, 7)),
    "503": ([answer(503)], ("unknown", False, 0)),
    "409": ([answer(409)], ("unknown", False, None)),
    "422": ([answer(422)], ("failed", False, None)),
    "hang-up": ([HANG_UP], ("unknown", True, 0)),
    "cut body": ([CUT_BODY], ("unknown", True, 0)),
}


@pytest.mark.parametrize(("answers", "expected"), FAULTS.values(), ids=FAULTS)
@pytest.mark.parametrize("call", [*LIGHT, *map(soak, HEAVY)])
def test_a_fault_means_the_same_with_every_client(call, answers, expected):
    assert judged(call, *answers) == expected


@pytest.mark.parametrize("call", LIGHT)
def test_an_illegible_answer_is_no_refusal(call):
    assert judged(call, b"garbage\r\n\r\n")[0] == "unknown"


@pytest.mark.parametrize("call", LIGHT)
@pytest.mark.parametrize("first", [HANG_UP, answer(504)], ids=["hang-up", "504"])
def test_a_fallback_that_cannot_connect_leaves_the_first_request_in_doubt(call, first):
    def with_fallback(url):
        try:
            call(url)
        except Exception:
            with service() as fallback:
                call(fallback)

    assert judged(with_fallback, first)[0] == "unknown"


@pytest.mark.parametrize("call", [with_httpx, with_requests, with_aiohttp])
def test_a_missing_receipt_page_is_no_refusal(call):
    assert judged(call, answer(303, "Location: /receipt"), answer(404))[0] == "unknown"


@pytest.mark.parametrize("call", [with_httpx, with_requests])
def test_an_unreachable_receipt_page_is_no_reason_to_repeat(call):
    with service() as elsewhere:
        assert judged(call, answer(303, f"Location: {elsewhere}"))[0] == "unknown"


@pytest.mark.parametrize("call", [with_openai, soak(with_boto3)])
def test_a_refusal_of_the_clients_own_retry_proves_nothing(call):
    assert judged(call, answer(500, "retry-after-ms: 1"), answer(422), retries=1)[0] == "unknown"


@pytest.mark.parametrize(
    ("call", "limit"),
    [
        (with_pygithub, answer(403, "X-RateLimit-Remaining: 0", "X-RateLimit-Reset: 0")),
        (with_pygithub, answer(403, message="You have exceeded a secondary rate limit.")),
        soak(with_calendar, answer(403, errors=[{"reason": "rateLimitExceeded"}])),
        soak(with_boto3, answer(400, __type="ThrottlingException")),
    ],
    ids=["github", "github's secondary", "google", "aws"],
)
def test_a_rate_limit_with_another_status_is_waited_out(call, limit):
    assert judged(call, limit) == ("retry", False, 0)


@pytest.mark.parametrize(
    ("code", "verdict", "is_lost"),
    [(-32000, "unknown", True), (-32001, "unknown", True), (-32603, "unknown", False), (-32602, "failed", False)],
)
def test_an_mcp_error_is_judged_by_its_code(code, verdict, is_lost):
    error = require("mcp").MCPError(code, "no")
    assert (call_verdict(error), is_answer_lost(error)) == (verdict, is_lost)


def test_a_database_that_is_down_is_waited_for():
    assert judged(with_psycopg) == ("retry", False, 0)
