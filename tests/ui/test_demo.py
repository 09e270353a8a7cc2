"""`actonce demo --ui`, through its buttons."""

import re
import signal

import pytest
from click.testing import CliRunner
from tests.processes import Process
from tests.release.program import CURRENT
from tests.ui.other_origin import post_from_another_origin

from actonce.cli.demo import demo
from actonce.lab.demo.ui.gateway import refuse
from actonce_transports import HttpRequest


@pytest.fixture
def running_demo(tmp_path):
    environment = CURRENT.environment(TMPDIR=str(tmp_path))
    with Process(tmp_path, "demo", "--ui", "--port=0", "--json", environment=environment) as process:
        yield process


@pytest.mark.soak
def test_the_page_outlives_every_fault_and_each_can_be_undone(page, expect, running_demo, tmp_path):
    url = running_demo.event("dashboard")["dashboard"]
    base = url.removesuffix("/ui/")
    post_from_another_origin(page, f"{base}/demo/kill/a", {})
    assert {one["process"] for one in page.request.get(f"{base}/demo").json()["replicas"]} == {"running"}

    def press(name):
        page.get_by_role("region", name="Demo").get_by_role("button", name=name, exact=True).click()

    def sees(pattern):
        expect(page.locator(".mesh")).to_have_attribute("aria-label", re.compile(pattern))

    page.goto(f"{url}#/attention")
    for title in ("Approvals", "In-doubt effects", "Dead letters"):
        expect(page.get_by_role("region", name=title)).to_be_visible()
    page.keyboard.type("gh")
    page.get_by_role("textbox", name="Message").fill("Please cancel it")
    with page.expect_response("**/chat-stream/*") as stream:  # which stays open while the turn waits
        page.get_by_role("button", name="Send").click()
    assert stream.value.ok
    page.get_by_role("button", name="Approve").click()
    expect(page.get_by_role("log")).to_contain_text("Your order is cancelled.")
    page.keyboard.type("go")
    whole = "a is active, b is active, c is active"
    sees(whole)

    press("Kill a")  # the replica that the page is showing
    expect(page.locator(".connection")).to_have_text("Replica b")
    sees("a is (unreachable|silent|no link)")
    press("Restart a")
    sees(whole)

    press("Pause b")
    sees("b is (unreachable|silent)")
    press("Resume b")
    sees(whole)

    press("Partition c")
    press("View from c")
    sees("a is (unreachable|silent), b is (unreachable|silent)")
    press("Heal c")
    sees(whole)
    assert page.problems == []

    page.close()
    running_demo.signal(signal.SIGINT)
    assert running_demo.ended()[0] == 0
    assert not list(tmp_path.glob("actonce-demo-*"))


@pytest.mark.parametrize(
    ("method", "headers", "status"),
    [
        ("GET", {}, None),
        ("GET", {"host": "example.org:7400"}, 403),
        ("POST", {"origin": "http://127.0.0.1:7400"}, None),
        ("POST", {"origin": "http://127.0.0.1:8000"}, 403),
        ("POST", {"origin": "null"}, 403),
        ("POST", {"content-type": "text/plain"}, 415),
    ],
)
def test_the_gateway_serves_only_its_own_page(method, headers, status):
    headers = {"host": "127.0.0.1:7400", "content-type": "application/json", **headers}
    refusal = refuse(HttpRequest(method, "/demo/kill/a", {}, headers, b"", True))
    assert (refusal and refusal.status) == status


@pytest.mark.parametrize(("options", "advice"), [(["--ui", "--chat"], "leave out"), (["--port=1"], "needs --ui")])
def test_options_that_do_not_fit_are_refused(options, advice):
    refused = CliRunner().invoke(demo, options)
    assert refused.exit_code == 2
    assert advice in refused.output
