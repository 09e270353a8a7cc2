"""The dashboard and `actonce status` say the same while one of three replicas is dead, and then two."""

import httpx
import pytest
from tests.processes import Process, await_voters
from tests.ui.dashboard import FITS, SECTIONS
from tests.ui.processes import WAIT_S

pytestmark = pytest.mark.slow


def warning_of_the_command(replicas, start):
    """The line of `actonce status`, without the marks that the dashboard shows as code."""
    with Process(replicas.folder, "status", "--at", replicas.addresses["a"]) as command:
        return command.line(f"degraded: {start}").removeprefix("degraded: ").replace("`", "").strip()


def test_one_dead_replica_is_a_warning_and_a_lost_majority_is_on_every_page(page, expect, replicas):
    for name in "abc":
        replicas.start(name)
    await_voters(3, {replicas.processes[name]: replicas.addresses[name] for name in "abc"})
    task = replicas.submit("assistant", "1", {"chat": "ada", "text": "pay"})
    page.goto(replicas.dashboards["a"])
    banners = page.locator(".banners")
    missing = page.locator("main").get_by_role("status")
    expect(page.get_by_text("healthy")).to_be_visible()
    expect(page.locator(".failover")).to_have_text("The mesh can lose any one replica now.")

    replicas.kill("c")
    expect(page.locator(".failover")).to_have_text("The mesh cannot lose a or b now.")
    expect(missing).to_contain_text("1 of 3 voters is unreachable: c. Work goes on")
    expect(missing).to_have_text(warning_of_the_command(replicas, "1 of 3 voters"))
    expect(missing).to_be_in_viewport()
    expect(banners).to_be_empty()

    replicas.kill("b")
    expect(banners).to_contain_text("does not hear b, c.")
    expect(banners).to_contain_text(warning_of_the_command(replicas, "minority side"), ignore_case=True)
    expect(page.get_by_text("new ones, answers and chats are refused")).to_have_count(1)
    for section in SECTIONS:
        link = page.get_by_role("navigation", name="Sections").get_by_role("link", name=section)
        link.click()
        expect(link).to_have_attribute("aria-current", "page")
        expect(page.get_by_text("This page cannot be shown")).to_have_count(1 if section == "Chat" else 0)
        expect(banners).to_contain_text("No majority.")
    page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
    expect(page.get_by_role("heading", name=task)).to_be_visible()
    page.set_viewport_size({"width": 390, "height": 800})
    expect(banners).to_contain_text("No majority.")
    assert page.evaluate(FITS)
    assert [problem for problem in page.problems if "status of 503" not in problem] == []

    with httpx.Client(base_url=f"http://{replicas.addresses['a']}", timeout=WAIT_S, trust_env=False) as client:
        message = {"chat": "bob", "text": "hi"}
        assert client.post("/submit", json={"kind": "assistant", "key": "2", "payload": message}).status_code == 503
        assert client.post("/signal", json={"task": task, "name": "approval", "value": True}).status_code == 503

    replicas.start("b")
    expect(banners).to_be_empty()
