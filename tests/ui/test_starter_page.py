"""The page of `actonce init --web` in Chromium, started by the project's own dev.py."""

import json
import signal
import socket

import pytest
from tests.integrations.model_server import ModelServer, call_tools, say
from tests.starter.provider import without_time
from tests.ui.starter_dev import running_dev, write_project

from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

HOSTILE = """\
**Bold** <img src=/leak onerror="window.ran=1"> <script>window.ran=1</script>
![chart](https://images.example/leak) ![own](/leak) [click](javascript:window.ran=1)"""


def script(request):
    last = request["messages"][-1]
    last = last | {"content": without_time(last["content"])}
    if last["role"] == "tool":
        return say(last["content"])
    if not isinstance(last["content"], str):
        return say(f"I see {last['content'][-1]['image_url']['url'][:15]}")
    replies = {
        "hostile": say(HOSTILE),
        "maths": say("$x^2$"),
        "coffee": call_tools(("buy", {"item": "coffee"})),
        "later": call_tools(("remind", {"text": "stretch", "in_seconds": 2}), ("buy", {"item": "tea"})),
    }
    return replies.get(last["content"], say("Once upon a time."))


@pytest.fixture
def context_options():
    return {"timezone_id": "Asia/Tokyo"}


@pytest.fixture
def model():
    with ModelServer(script) as server:
        yield server


@pytest.fixture
def dev(tmp_path, model):
    write_project(tmp_path)
    with running_dev(tmp_path, free_port(5), model.environment()) as process:
        yield process


def send(page, expect, text):
    expect(page.get_by_role("button", name="Send")).to_be_visible()
    page.get_by_role("textbox", name="Message").fill(text)
    page.keyboard.press("Enter")


def test_a_chat_from_its_first_message_to_ctrl_c(dev, model, page, expect, tmp_path):
    requested = []
    page.route("**/leak", lambda route: (requested.append(route.request.url), route.abort()))
    page.goto(dev.url)
    answers = page.locator("article.assistant")

    send(page, expect, "hostile")
    expect(answers.locator("strong")).to_have_text("Bold")
    expect(answers).to_contain_text("click")
    assert answers.locator("img, script").count() == 0
    assert [link.get_attribute("href") for link in answers.locator("a").all()] == ["https://images.example/leak"]
    assert (requested, page.evaluate("window.ran")) == ([], None)

    send(page, expect, "coffee")
    tab = page.context.new_page()
    tab.goto(page.url)
    tab.get_by_role("button", name="Approve").press("Enter")
    page.bring_to_front()
    expect(answers.last).to_contain_text("One coffee is ordered")
    expect(page.get_by_role("button", name="Approve")).to_have_count(0)
    tab.close()
    page.get_by_role("button", name="Regenerate").click()
    expect(page.get_by_text("This answer cannot be regenerated")).to_be_visible()
    assert "409" in page.problems.pop()
    (order,) = (tmp_path / "actonce-data" / "orders.jsonl").read_text().splitlines()
    assert json.loads(order)["body"]["user"].startswith("guest-")

    send(page, expect, "maths")
    expect(answers.last.locator(".katex")).to_be_visible()
    assert "Asia/Tokyo" in json.dumps(model.bodies("model 1")[-1])

    held = model.hold("model 1")
    send(page, expect, "story")
    expect(answers.last).to_have_text("Once")
    page.get_by_role("button", name="Stop").click()
    expect(answers.last).to_contain_text("Stopped")
    held.drop()

    photo = {"name": "page.png", "mimeType": "image/png", "buffer": page.screenshot()}
    page.locator("input[type=file]").set_input_files(photo)
    expect(page.get_by_role("img", name="page.png")).to_be_visible()
    send(page, expect, "look")
    expect(answers.last).to_have_text("I see data:image/jpeg")

    send(page, expect, "later")
    expect(page.locator(".reminder")).to_have_text("Reminder: stretch")
    page.get_by_role("button", name="Decline").click()  # although it is no longer in the last message
    expect(page.get_by_text("nothing was bought")).to_be_visible()
    expect(page.get_by_role("button", name="Send")).to_be_visible()
    shown = page.locator("article").all_inner_texts()
    page.reload()
    expect(page.locator("article")).to_have_text(shown, use_inner_text=True)
    expect(page.locator("article.user img")).to_be_visible()

    page.set_viewport_size({"width": 360, "height": 640})
    page.get_by_role("button", name="New chat").click()
    expect(answers).to_have_count(0)
    page.get_by_role("button", name="Chats").click()
    page.get_by_role("link", name="hostile").click()
    expect(page.locator(".reminder")).to_be_in_viewport()
    assert page.evaluate("document.documentElement.scrollWidth") == 360
    assert page.problems == []
    assert page.request.get(f"{dev.url}/chat/reply/any").status == 401  # which has no token

    dev.process.send_signal(signal.SIGINT)
    assert dev.ended()[0] == 0
    for port in dev.ports:
        socket.create_server(("127.0.0.1", port)).close()
