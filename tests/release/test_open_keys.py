"""A task that the latest release began with credentials in its calls goes on, although they are now hidden."""

import json

import pytest
from tests.release.old_release import LATEST, old_release
from tests.release.rig import Rig

pytestmark = pytest.mark.slow

KEY = "0f9a8b7c6d5e4f3a2b1c0d9e8f7a6b5c"
AGENT = f"""
import json

import httpx

from actonce import Agent, CallableSink

agent = Agent("kit", replay="exact", on_doubt="pause")


def trace(*line):
    with open("trace", "a") as file:
        file.write(json.dumps(line) + "\\n")


def charge(euros, api_key):
    trace(euros, api_key)


def read_rate():
    httpx.Response(500, request=httpx.Request("GET", "https://rates.example/v6/{KEY}/latest")).raise_for_status()


agent.sink("staff", CallableSink(lambda body, key: trace(body)))


@agent.task("pay")
async def pay(ctx, payload):
    await ctx.effect("charge", charge, 40, api_key="{KEY}")
    try:
        await ctx.step("rate", read_rate)
    except httpx.HTTPStatusError as error:
        await ctx.post("staff", str(error))
    await ctx.wait_for("delivered")
    await ctx.effect("tip", charge, 5, api_key="{KEY}")
    return "Paid."
"""


def test_its_effect_and_the_post_that_quotes_an_address_are_replayed(tmp_path):
    for name in ("program", "run"):
        (tmp_path / name).mkdir()
    (tmp_path / "program" / "agent.py").write_text(AGENT)
    with Rig(fixtures=tmp_path / "program", folder=tmp_path / "run") as rig:
        rig.start("a", "--new", program=old_release(LATEST))
        rig.wait_for_route("/readyz")
        rig.submit("pay/1", {})
        rig.until("the charge and the post", lambda: len(rig.trace()) == 2)
        rig.stop("a")

        rig.start("a", "--new")
        rig.wait_for_route("/readyz")
        rig.post("a", "/signal", {"task": "pay/1", "name": "delivered", "value": True})
        assert rig.outcome("pay/1")["result"] == "Paid."
        charged, (posted,), tipped = map(json.loads, rig.trace())
        assert (charged, tipped) == ([40, KEY], [5, KEY])
        assert KEY in posted
