"""A page of another origin calls a replica directly, with a token that its backend has minted."""

import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.docs.pages import DOCS, blocks
from tests.processes import Replicas

from actonce import SyncClient
from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.slow
SECRET = b"0123456789abcdef" * 4
BOT = """
from actonce import Agent

agent = Agent("shop")
agent.chat("reply")


@agent.task("reply")
async def reply(ctx, message):
    if message["text"] != "hello":
        return message["text"].upper()
    ctx.emit("Shall I greet you?")
    return "Welcome" if await ctx.wait_for("approval") else "Fine"
"""
APPROVE_WHILE_READING = """
    let unread = "";
    for await (const part of events.body.pipeThrough(new TextDecoderStream())) {
        const lines = (unread + part).split("\\n");
        unread = lines.pop();
        for (const line of lines.filter((line) => line.startsWith("data: "))) {
            const event = JSON.parse(line.slice(6));
            if (event.type === "end") return event.answer;
            if (event.type !== "approval") continue;
            const body = JSON.stringify({ task, name: event.signal, key: event.key, value: true });
            const answered = await fetch(`${replica}/signal`, { method: "POST", headers, body });
            if (!answered.ok) return answered.text();
        }
    }
"""
FETCH_LIKE_AN_SDK = """async ([url, token, body]) => {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json", "x-stainless-lang": "js" };
    const options = body ? { method: "POST", headers, body: JSON.stringify(body) } : { headers };
    return fetch(url, options).then(async (answer) => [answer.status, await answer.json()], () => "blocked");
}"""


@pytest.fixture
def site_port(tmp_path):
    (tmp_path / "site").mkdir()
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path / "site")) as site:
        threading.Thread(target=site.serve_forever).start()
        yield site.server_port
        site.shutdown()


def test_only_a_page_of_an_allowed_origin_can_chat(page, site_port, tmp_path):
    (tmp_path / "bot.py").write_text(BOT)
    (tmp_path / "secret").write_bytes(SECRET)
    [example] = [code for language, code in blocks(DOCS / "operations" / "tokens.md") if language == "js"]
    with Replicas(tmp_path, ACTONCE_ALLOW_ORIGIN=f"https://app.example, http://localhost:{site_port}/") as replicas:
        replicas.start("a", "--secret-file", "secret")
        replica = f"http://{replicas.addresses['a']}"
        with SyncClient(replicas.addresses["a"], secret=SECRET) as backend:
            token = backend.conversation_token("reply", "ada")

        def fetch(path, body=None, token=token):
            return page.evaluate(FETCH_LIKE_AN_SDK, [replica + path, token, body])

        page.goto(f"http://127.0.0.1:{site_port}")
        assert fetch("/chat/reply/ada") == "blocked"
        assert fetch("/chat/reply/ada", {"text": "from a foreign page"}) == "blocked"

        page.goto(f"http://localhost:{site_port}")
        script = f"async ([replica, token]) => {{ {example} {APPROVE_WHILE_READING} }}"
        assert page.evaluate(script, [replica, token]) == "Welcome"
        _, completion = fetch(
            "/v1/chat/completions", {"model": "reply", "messages": [{"role": "user", "content": "hi"}]}
        )
        assert completion["choices"][0]["message"]["content"] == "HI"
        assert fetch("/chat/reply/bob")[0] == 403
        assert fetch("/chat/reply/ada", {"text": "altered"}, token[:-1])[0] == 401
        assert fetch("/status", token=http_token(SECRET))[0] == 401
        assert [turn["text"] for turn in fetch("/chat/reply/ada")[1]["turns"]] == ["hello", "hi"]
