"""An order whose answer is lost, in Chromium, in a project that is installed outside the checkout."""

import faulthandler
import json
import re

import pytest
from tests.deploy.project_chat import NEW_PROMPT, OLD_PROMPT, last_answer, programs, say  # noqa: F401
from tests.docs.web_app import replace_once
from tests.lab.project.hosting import Engine
from tests.ui.conftest import context_options, expect, page  # noqa: F401

from . import origins
from .image import Image
from .script import run_deploy
from .stack import REPLICAS, Stack

pytestmark = pytest.mark.soak

CHECKING = "We are checking whether this went through."


def use_a_shop_that_cannot_tell(app):
    """It stores every request as an order, and then answers 504. The bot names the number in its receipt."""
    replace_once(app.parent / "shop.py", "key TEXT UNIQUE", "key TEXT")
    replace_once(app.parent / "shop.py", r"return find_order\(.*", 'raise HTTPException(504, "<b>too slow</b>")')
    replace_once(app / "orders.py", r"lookup_url=.*", "")
    replace_once(app / "orders.py", r"dedupe_window_s=.*", "")
    replace_once(app / "orders.py", r"dedupe_concurrent=.*", "timeout_s=20,")
    replace_once(app / "bot.py", r"await ctx\.post", "receipt = await ctx.post")
    replace_once(app / "bot.py", "is ordered", "is order {receipt['id']}")


def test_a_paused_order_survives_a_kill_and_a_deploy_and_is_settled(tmp_path, page, expect):  # noqa: F811
    faulthandler.cancel_dump_traceback_later()  # the installations may take minutes
    project, _ = origins.write_project(origins.folder, tmp_path)
    use_a_shop_that_cannot_tell(project / "app")
    old = Image(project, tmp_path / "old")
    replace_once(project / "app" / "bot.py", OLD_PROMPT, NEW_PROMPT)
    new = Image(project, tmp_path / "new", cache=old)
    notice = page.get_by_text(CHECKING)

    def order(item):
        say(page, f"Buy a {item}")
        page.get_by_role("button", name="Approve").click()
        expect(notice).to_be_visible()

    with Stack(project, tmp_path / "stack") as stack:
        stack.up(old)
        page.goto(stack.url)
        order("coffee")
        page.screenshot(path=tmp_path / "paused.png")
        at = f"--at={stack.address('a')}"
        listed = stack.run("a", old, "actonce", "doubts", "list", "--json", at)
        stack.processes[json.loads(listed)[0]["sent_by"]].close()
        page.reload()
        expect(notice).to_be_visible()
        images = dict.fromkeys(stack.apps, old)
        assert run_deploy(project, [], Engine(stack, images, new)) == 0
        assert all(images[name] is new for name in REPLICAS)
        expect(notice).to_be_visible()

        dashboard = page.context.new_page()
        dashboard.goto(f"http://{stack.address('b')}/ui/#/attention")
        created = stack.run("a", new, "actonce", "token", "create", "--scope=admin", "--name=ada", "--json", at)
        dashboard.get_by_label("Token").fill(json.loads(created)["token"])
        dashboard.keyboard.press("Enter")
        doubt = dashboard.locator("article.request")
        expect(doubt).to_contain_text(re.compile(r"Body.*coffee.*Error.*504.*User.*guest", re.DOTALL))
        dashboard.screenshot(path=tmp_path / "listed.png")
        doubt.get_by_role("button", name="Mark as posted").click()
        dialog = dashboard.get_by_role("dialog")
        for result in ("{id: 7}", '{"id": 1042}'):  # the dialog stays open for the first
            dialog.get_by_label("Result").fill(result)
            dashboard.screenshot(path=tmp_path / "result.png")
            dialog.get_by_role("button", name="Mark as posted").click()
        expect(last_answer(page)).to_contain_text("One coffee is order 1042")
        expect(notice).to_be_hidden()

        order("tea")
        doubt.filter(has_text="Buy a tea").get_by_role("button", name="Give up").click()
        dialog.get_by_role("button", name="Give up").click()
        expect(last_answer(page)).to_contain_text("given up by our staff")

        order("sandwich")
        page.get_by_role("button", name="Stop").click()
        for _ in ("live", "after a reload"):
            expect(last_answer(page).locator(".outcome")).to_contain_text("It may have gone through.")
            page.screenshot(path=tmp_path / "stopped.png")
            page.reload()
        say(page, "Hello")
        expect(last_answer(page)).to_contain_text("You said: Hello")
        assert [one["body"]["item"] for one in stack.orders(new)] == ["coffee", "tea", "sandwich"]
