"""Signs in to the dashboard, moves through it, and checks that it shows markup as text."""

SECRET = "the secret of the browser tests, long enough"
HTML = '<img src=x onerror="window.ran=1"><b>&amp;</b>'
KEY = f"{HTML}/../?#%"
FITS = (
    """[document.documentElement, document.querySelector("nav")].every((one) => one.scrollWidth <= one.clientWidth)"""
)
SECTIONS = (
    "Chat",
    "Needs you",
    "Dead letters",
    "Tasks",
    "Conversations",
    "Memory",
    "Schedules",
    "Quotas",
    "Partition report",
    "Overview",
)


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


def open_section(page, title):
    page.get_by_role("navigation", name="Sections").get_by_role("link", name=title).click()
    page.get_by_role("heading", name=title, level=1).wait_for()


def sign_in(page, token):
    page.get_by_label("Token").fill(token)
    button(page, "Sign in").click()


def assert_only_text(page, expect):
    expect(page.locator("main")).to_contain_text(HTML)
    assert page.locator("main img, main b").count() == 0
    assert page.evaluate("window.ran") is None
