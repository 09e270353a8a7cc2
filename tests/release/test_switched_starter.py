"""A project of an earlier release switches to `actonce.loop` as the upgrade page says, and keeps its chats."""

import shutil
from pathlib import Path

import pytest
from tests.docs.web_app import replace_once
from tests.release import test_stored_starter as stored
from tests.release.rig import RELEASE_0_5, RELEASE_0_6

import actonce

pytestmark = [pytest.mark.slow, pytest.mark.soak]

rig = stored.rig
NEW_APP = Path(actonce.__file__).parent / "cli" / "starter" / "app"


def switch_from_0_6(app):
    for name in ("history", "loop", "notices", "stream", "tools"):
        (app / f"{name}.py").unlink()
    for name in ("limit.py", "model.py"):
        shutil.copy(NEW_APP / name, app)
    edits = {
        r"^from app.limit .*": "from app.limit import QUOTA, declare_limit",
        r"^from app.loop .*": "from actonce.loop import Tool, ToolError, run_turn",
        r"^from app.tools .*": "from app.model import model_options",
        r"raise Unconfirmed": "raise RuntimeError",
        r"PROMPT, TOOLS\)": "prompt=PROMPT, tools=TOOLS, quota=QUOTA, **model_options())",
    }
    for pattern, text in edits.items():
        replace_once(app / "bot.py", pattern, text)


@pytest.mark.parametrize("release", [RELEASE_0_6], ids=["0.6.0"])
def test_the_library_continues_the_open_turns_of_the_projects_own_loop(rig):
    switch_from_0_6(rig.folder / "app")
    stored.test_three_replicas_continue_the_chats_and_the_shop_gets_each_order_once(rig, "data")


@pytest.mark.parametrize("release", [RELEASE_0_5], ids=["0.5.0"])
def test_a_patch_leaves_open_turns_to_the_old_loop(rig):
    app = rig.folder / "app"
    shutil.copy(NEW_APP / "model.py", app / "client.py")
    imports = "from actonce.loop import run_turn\nfrom app.client import model_options\n"
    call = "return await run_turn(ctx, message, prompt=PROMPT, tools=TOOLS, **model_options())"
    replace_once(app / "bot.py", r"^(?=from app.model)", imports)
    replace_once(app / "bot.py", r'history="client"', 'history="client", pass_turn_ids=True')
    replace_once(app / "bot.py", r"^(?=    messages = )", f'    if ctx.patched("loop"):\n        {call}\n')
    stored.test_a_guest_finds_the_stored_chats_and_each_order_is_placed_once(rig)
