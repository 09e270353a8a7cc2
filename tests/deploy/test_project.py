"""The project of `actonce init --web`, from an installation outside the checkout to a rolling deploy in Chromium."""

import base64
import contextlib
import faulthandler
import json
import os
import re
import signal
import subprocess

import httpx
import pytest
from tests.deploy.project_chat import (
    NEW_PROMPT,
    OLD_PROMPT,
    last_answer,
    programs,  # noqa: F401
    say,
)
from tests.processes import WAIT_S
from tests.ui.conftest import context_options, expect, page  # noqa: F401

from . import origins
from .image import Image
from .model import Model
from .origins import run, write_project
from .stack import REPLICAS, Stack

OLD_PRICE, NEW_PRICE = "3.50", "4.20"
PRIVATE = ("/status", "/metrics", "/ui/", "/tasks", "/readyz", "/v1/models", "/chat/%2e%2e/status", "/order")


def contents(project, origin):
    """The bytes of each file, without the comment that names the origin."""
    files = {str(path.relative_to(project)): path.read_bytes() for path in project.rglob("*") if path.is_file()}
    assert f"packed from {origin}.\n".encode() in files["pyproject.toml"]
    return files | {"pyproject.toml": files["pyproject.toml"].replace(origin.encode(), b"")}


class PlainClient(httpx.Client):
    """A guest without the browser module, who therefore sees every cut."""

    def __init__(self, url):
        super().__init__(base_url=url, timeout=WAIT_S, trust_env=False)

    def log_in(self):
        self.headers["Authorization"] = f"Bearer {self.post('/api/token').raise_for_status().json()['token']}"

    def events(self, chat, *files):
        message = {"id": "1", "role": "user", "parts": [{"type": "text", "text": chat}, *files]}
        with self.stream("POST", "/ai-sdk/reply", json={"id": chat, "messages": [message]}) as response:
            assert response.status_code == 200, response.read()
            yield from (line.removeprefix("data: ") for line in response.iter_lines() if line.startswith("data: "))

    def begin(self, chat):
        """Returns the first text of the answer, and the events after it."""
        events = self.events(chat)
        return next(text for event in events if (text := text_of([event]))), events


def text_of(events):
    return "".join(json.loads(event).get("delta", "") for event in events if event != "[DONE]")


def whole_answer(prompt):
    return re.compile(rf"^Answer \d+ begins\. You are the assistant {prompt}\. It ends\.$")


def orders(stack, image):
    return [receipt["body"]["euros"] for receipt in stack.orders(image)]


def edit(project):
    bot = project / "app" / "bot.py"
    bot.write_text(bot.read_text().replace(OLD_PROMPT, NEW_PROMPT).replace(OLD_PRICE, NEW_PRICE))


def check_the_proxy(client):
    assert {path: client.get(path).status_code for path in PRIVATE} == dict.fromkeys(PRIVATE, 404)
    url = f"data:image/jpeg;base64,{base64.b64encode(os.urandom(5_000_000)).decode()}"
    answer = text_of(client.events("photo", {"type": "file", "mediaType": "image/jpeg", "url": url}))
    assert whole_answer(OLD_PROMPT).match(answer)


def replace_in_mid_answer(name, stack, image, model, client, tab, expect):  # noqa: F811
    """Caddy takes the replicas in turn, so the one that leaves is sending some of the answers."""
    model.hold()
    say(tab, f"page-{name}")
    expect(last_answer(tab)).to_have_text(re.compile(r"^Answer \d+ begins\.\s*$"))
    answers = [client.begin(f"plain-{name}-{number}") for number in range(6)]
    leaving = stack.processes[name]
    leaving.signal(signal.SIGTERM)
    leaving.until("its draining", lambda: stack.status(name, "/readyz") != 200, WAIT_S)
    model.release(name)
    with contextlib.suppress(subprocess.TimeoutExpired):
        leaving.process.wait(3)  # it would be gone now, if it waited only for its own turns
    model.release(*REPLICAS)
    either = whole_answer(f"({OLD_PROMPT}|{NEW_PROMPT})")
    for beginning, events in answers:
        rest = list(events)
        assert rest[-1:] == ["[DONE]"], "an answer was cut"
        assert either.match(beginning + text_of(rest))
    expect(last_answer(tab)).to_have_text(either)
    assert leaving.wait(WAIT_S) == 0
    stack.start(name, image)
    stack.until_healthy(name, image)


@pytest.mark.slow
@pytest.mark.parametrize(
    "sources",
    [
        pytest.param((origins.wheel, origins.git), id="wheel and git", marks=pytest.mark.soak),
        pytest.param((origins.folder,), id="folder"),
        pytest.param((origins.editable,), id="editable", marks=pytest.mark.soak),
    ],
)
def test_the_project_is_built_and_deployed(sources, tmp_path, page, expect):  # noqa: F811
    faulthandler.cancel_dump_traceback_later()  # a slow index may add minutes, and each step has a limit of its own

    # These origins give the same bytes, so one run shows that each works.
    first, *others = (write_project(source, tmp_path / source.__name__) for source in sources)
    assert [contents(*other) for other in others] == [contents(*first)] * len(others)
    project = first[0]

    old = Image(project, tmp_path / "old image")
    assert old.user == "10001:10001"
    assert not (old.workdir / ".env").exists()
    run("pip", "install", ".[dev]", cwd=project, environment=old.environment())
    run("python", "-c", "import app.backend, app.bot", cwd=tmp_path, environment=old.environment())
    assert " passed" in run("pytest", cwd=project, environment=old.environment())

    with (
        Model(REPLICAS) as model,
        Stack(project, tmp_path / "host", OPENAI_BASE_URL=model.url) as stack,
        contextlib.closing(PlainClient(stack.url)) as client,
    ):
        stack.up(old)
        client.log_in()
        check_the_proxy(client)
        page.goto(stack.url)
        say(page, "Hello")
        expect(last_answer(page)).to_have_text(whole_answer(OLD_PROMPT))
        waiting = page.context.new_page()
        waiting.goto(stack.url)
        say(waiting, "Buy a coffee")
        expect(waiting.locator(".approval.open")).to_contain_text(OLD_PRICE)

        edit(project)
        new = Image(project, tmp_path / "new image", cache=old)
        assert "(asks 1)" in stack.run("backend", new, "actonce", "check", "app.bot:agent")
        for name in REPLICAS:
            replace_in_mid_answer(name, stack, new, model, client, page, expect)
        stack.processes["backend"].stop(WAIT_S)
        stack.start("backend", new)
        client.log_in()  # Caddy holds the request until the backend listens

        say(page, "Hello again")
        expect(last_answer(page)).to_have_text(whole_answer(NEW_PROMPT))
        expect(page.locator("article.assistant")).to_have_count(5)
        texts = [text for text in model.asked if isinstance(text, str)]
        assert len(texts) == len(set(texts)), "an answer was begun again"

        waiting.get_by_role("button", name="Approve").click()
        expect(waiting.locator(".approval.open")).to_contain_text(NEW_PRICE)
        assert orders(stack, new) == []
        waiting.get_by_role("button", name="Approve").click()
        expect(last_answer(waiting)).to_contain_text(f"One coffee is ordered, for €{NEW_PRICE}.")
        assert orders(stack, new) == [float(NEW_PRICE)]
        for tab in (page, waiting):
            expect(tab.get_by_role("alert")).to_have_count(0)
