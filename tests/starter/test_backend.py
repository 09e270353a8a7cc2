"""The backend of `actonce init --web`, in front of a real replica with a secret."""

import httpx
import pytest
from tests.agents import new_agent

from actonce import Replica

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

SECRET = b"a-secret-that-is-only-for-this-test"


@pytest.fixture
async def replica(tmp_path):
    agent = new_agent("assistant")
    agent.chat("reply")
    agent.task("reply")(lambda ctx, message: message["user"])
    async with Replica(agent, name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True, secret=SECRET) as replica:
        yield replica


@pytest.fixture
async def browser(load, replica, monkeypatch, tmp_path):
    """Makes clients of the backend, each with cookies of its own."""
    (tmp_path / "web" / "dist").mkdir()
    (tmp_path / "web" / "dist" / "index.html").write_text("the page")
    (tmp_path / "secret").write_bytes(SECRET + b"\n")
    monkeypatch.setenv("ACTONCE_AT", replica.address)
    monkeypatch.setenv("ACTONCE_SECRET_FILE", "secret")
    app = load("app.backend").app
    async with app.router.lifespan_context(app) as state:

        async def serve(scope, receive, send):
            await app({**scope, "state": state}, receive, send)

        yield lambda url="http://app.example": httpx.AsyncClient(transport=httpx.ASGITransport(serve), base_url=url)


async def user_of(replica, response):
    """The user whom the handler sees."""
    headers = {"authorization": f"Bearer {response.json()['token']}"}
    async with httpx.AsyncClient(base_url=f"http://{replica.address}", headers=headers, trust_env=False) as page:
        sent = await page.post("/chat/reply/one", json={"text": "who am I?", "key": "1"}, timeout=60)
    return await replica.handle(sent.json()["task"]).result(60)


async def test_a_guest_keeps_an_identity_that_no_other_can_choose(browser, replica):
    ada = browser()
    user = await user_of(replica, await ada.post("/api/token"))
    assert await user_of(replica, await ada.post("/api/token")) == user
    for cookie in ("", user, user.removeprefix("guest-"), user.removeprefix("guest-") * 2):
        claim = {"json": {"user": user}, "params": {"user": user}, "headers": {"cookie": f"guest={cookie}"}}
        assert await user_of(replica, await browser().post("/api/token", **claim)) != user


async def test_logging_out_ends_the_session_and_the_token_of_an_open_tab(browser, replica):
    ada, bob = browser("https://app.example"), browser()
    minted = [(await visitor.post("/api/token")).json() for visitor in (ada, bob)]
    assert (await bob.post("/api/logout", headers={"sec-fetch-site": "cross-site"})).status_code == 403
    assert (await ada.post("/api/logout")).headers["location"] == "/"

    async with httpx.AsyncClient(base_url=f"http://{replica.address}", trust_env=False) as tab:
        lists = [await tab.get("/chat/reply", headers={"authorization": f"Bearer {one['token']}"}) for one in minted]
    assert [one.status_code for one in lists] == [401, 200]
    assert await user_of(replica, await ada.post("/api/token")) != minted[0]["user"]


async def test_neither_scripts_nor_other_sites_get_the_cookie(browser):
    response = await browser("https://app.example").post("/api/token")
    cookie, *attributes = response.headers["set-cookie"].split("; ")
    assert cookie.startswith("__Host-")
    assert {"HttpOnly", "Secure", "SameSite=strict"} <= set(attributes)
    assert response.headers["cache-control"] == "no-store"

    refused = await browser().post("/api/token", headers={"sec-fetch-site": "cross-site"})
    assert (refused.status_code, refused.headers.get("set-cookie")) == (403, None)


async def test_the_page_may_load_nothing_from_other_sites(browser):
    response = await browser().get("/?chat=1")
    assert response.text == "the page"
    assert "default-src 'self'" in response.headers["content-security-policy"]


async def test_a_route_at_the_end_of_the_file_is_not_hidden_by_the_page(load, tmp_path):
    (tmp_path / "web" / "dist").mkdir()
    (tmp_path / "web" / "dist" / "index.html").write_text("the page")
    with (tmp_path / "app" / "backend.py").open("a") as backend:
        backend.write('\n\n@app.get("/api/login")\ndef login() -> str:\n    return "Sign in"\n')
    transport = httpx.ASGITransport(load("app.backend").app)
    async with httpx.AsyncClient(transport=transport, base_url="http://app.example") as visitor:
        assert (await visitor.get("/api/login")).json() == "Sign in"
        assert (await visitor.get("/")).text == "the page"
        assert (await visitor.get("/missing", headers={"accept": "text/html"})).status_code == 404
