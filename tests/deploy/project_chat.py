"""The programs that a deployed project needs, and a chat on its page."""

import os
import shutil

import pytest

OLD_PROMPT, NEW_PROMPT = "of a small cafe", "of a grand hotel"


@pytest.fixture(autouse=True)
def programs():
    for name, variable in (("caddy", "ACTONCE_WITHOUT_CADDY"), ("npm", "ACTONCE_WITHOUT_NODE")):
        if shutil.which(name) is None or os.environ.get(variable):
            assert not os.environ.get("CI") or os.environ.get(variable), f"CI has no {name}"
            pytest.skip(f"{name} is not installed: see tests/README.md")


def say(tab, text):
    tab.get_by_role("textbox", name="Message").fill(text)
    tab.get_by_role("button", name="Send").click()


def last_answer(tab):
    return tab.locator("article.assistant").last
