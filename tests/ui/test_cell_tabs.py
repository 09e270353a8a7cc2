"""The dashboard shows all cells, and switches between them."""

import pytest
from tests.nats_cluster import NatsCluster
from tests.processes import Process, Replicas
from tests.real_cells import moving
from tests.runtime.cli.test_cell_commands import actonce
from tests.ui.test_dashboard import FITS

from actonce.lab.processes import free_port

pytestmark = pytest.mark.slow

AGENT = """
from actonce import Agent
agent = Agent("shop")

@agent.task("refund")
async def refund(ctx, payload):
    return await ctx.wait_for("approval")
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
        assert page.problems == []

        replicas.kill("d")
        page.goto(f"http://{home}/ui/?cell=two")
        expect(page.get_by_role("link", name="Cell two down")).to_be_visible()
        page.get_by_role("link", name="Cell home").click()
        expect(page.get_by_text("1 cell down")).to_be_visible()
        expect(page.get_by_role("region", name="Warnings")).to_contain_text("cell two: it is down")
        page.set_viewport_size({"width": 390, "height": 800})
        assert page.evaluate(FITS)
