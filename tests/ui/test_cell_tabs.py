"""The dashboard shows all cells, and switches between them."""

import pytest
from tests.nats_cluster import NatsCluster
from tests.processes import Process, Replicas
from tests.real_cells import moving
from tests.runtime.cli.cell_commands import actonce
from tests.ui.dashboard import FITS

from actonce.core.cells import slot_of
from actonce.lab.processes import free_port

pytestmark = pytest.mark.soak

AGENT = """
from actonce import Agent
agent = Agent("shop")

@agent.task("refund")
async def refund(ctx, payload):
    return await ctx.wait_for("approval")

@agent.task("bug", retries=0)
async def bug(ctx, payload):
    raise ValueError("broken")
"""


def test_an_approval_in_another_cell_is_found_and_a_dead_cell_is_named(page, expect, tmp_path):
    (tmp_path / "bot.py").write_text(AGENT)
    with NatsCluster(tmp_path, jetstream=True) as nats, Replicas(tmp_path) as replicas:
        for name, cell in (("a", "home"), ("d", "two")):
            options = f"--name {name} --listen 127.0.0.1:{free_port()} --cell {cell} --directory {nats.url('cells')}"
            replicas.run(f"run bot.py:agent --new {options}".split())
        home, two = replicas.addresses.values()
        with Process(tmp_path, "cells", "split", "--at", home, "--to", two) as split:
            split.line("done")
        submit = f"submit refund 1 --key {moving('')} --at {home}"
        actonce(submit)

        page.goto(f"http://{home}/ui")
        table = page.get_by_role("region", name="Cells")
        expect(table.get_by_role("cell", name="128")).to_have_count(2)
        page.get_by_role("navigation", name="Sections").get_by_role("link", name="Needs you 1").click()
        expect(page.get_by_text("Nothing needs you in this cell")).to_be_visible()
        page.get_by_role("link", name="Cell two 1 for you").click()
        page.get_by_role("button", name="Approve").click()
        assert "true" in actonce(f"{submit} --wait 60")

        # Dead letters are grouped, opened and dropped across cells.
        keys = [moving(""), next(key for key in map(str, range(99)) if slot_of(key) < 100)]
        for key in keys:
            actonce(f"submit bug 1 --key {key} --at {home}")
        page.goto(f"http://{home}/ui/#/dead")
        expect(page.locator(".error-group")).to_have_text("2 \N{MULTIPLICATION SIGN} ValueError: broken")
        page.locator(".request", has_text="cell two").get_by_role("link").click()
        expect(page.get_by_role("region", name="Error")).to_contain_text("broken")
        page.get_by_role("navigation", name="Sections").get_by_role("link", name="Dead letters").click()
        page.get_by_role("button", name="Drop…").click()
        page.get_by_role("button", name="Drop 2 tasks").click()
        expect(page.get_by_role("dialog")).to_contain_text("Dropped 2 of 2 tasks")
        assert page.problems == []

        replicas.kill("d")
        page.goto(f"http://{home}/ui/?cell=two")
        expect(page.get_by_role("link", name="Cell two down")).to_be_visible()
        page.get_by_role("link", name="Cell home").click()
        expect(page.get_by_text("1 cell down")).to_be_visible()
        expect(page.get_by_role("region", name="Warnings")).to_contain_text("cell two: it is down")
        page.keyboard.type("gd")
        expect(page.locator("main")).to_contain_text("Cell two is down")
        page.get_by_label("Cell", exact=True).select_option("home")
        expect(page.locator("main")).to_contain_text("No dead letters")
        page.keyboard.type("go")
        expect(table).to_be_visible()
        page.set_viewport_size({"width": 390, "height": 800})
        assert page.evaluate(FITS)
