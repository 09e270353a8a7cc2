"""Chromium, driven by Playwright. Each test has its own: Playwright keeps an event loop running on its thread."""

import os
import shutil

import pytest
from tests.integrations.node_pages import find_node
from tests.lab.project.hosting import write_project
from tests.marks import require
from tests.ui.processes import WAIT_S, DashboardReplicas

NO_BACKGROUND_NETWORKING = (
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)


@pytest.fixture
def expect():
    expect = require("playwright.sync_api").expect
    expect.set_options(timeout=WAIT_S * 1000)
    return expect


@pytest.fixture
def context_options():
    return {}


@pytest.fixture
def page(context_options):
    """A page whose `problems` lists its console errors and uncaught exceptions."""
    playwright = require("playwright.sync_api")
    chromium = shutil.which("chromium") or shutil.which("chromium-browser")
    if chromium is None:
        assert not os.environ.get("CI") or os.environ.get("ACTONCE_WITHOUT_CHROMIUM"), "CI has no chromium"
        pytest.skip("chromium is not installed: apt-get install chromium")
    with playwright.sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=chromium, args=NO_BACKGROUND_NETWORKING)
        page = browser.new_context(reduced_motion="reduce", **context_options).new_page()
        page.set_default_timeout(WAIT_S * 1000)
        page.problems = []
        page.on("console", lambda message: message.type == "error" and page.problems.append(message.text))
        page.on("pageerror", lambda error: page.problems.append(error.stack))
        yield page
        print(*page.problems, sep="\n")  # pytest shows them if the test failed
        browser.close()


@pytest.fixture(scope="session")
def project(tmp_path_factory):
    """The project of `actonce init --web`, with its page built."""
    require("fastapi")
    require("playwright")
    find_node()
    if shutil.which("caddy") is None:
        assert not os.environ.get("CI") or os.environ.get("ACTONCE_WITHOUT_CADDY"), "CI has no caddy"
        pytest.skip("caddy is not installed: see tests/README.md")
    folder = tmp_path_factory.mktemp("starter") / "project"
    write_project(folder)
    return folder


@pytest.fixture
def replicas(tmp_path):
    with DashboardReplicas(tmp_path) as replicas:
        yield replicas
