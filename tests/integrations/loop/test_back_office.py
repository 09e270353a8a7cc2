"""One turn that uses all parts of the loop: a spare model, a payment, an MCP server's tool and a typed answer."""

from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.agents import new_agent
from tests.integrations.loop.failing_models import OVERLOADED, breaking, failing, fallback, silent
from tests.integrations.loop.providers import Anthropic, Responses
from tests.marks import require

from actonce.testing import explore

pytestmark = pytest.mark.slow

FIRST_MODELS = {
    "hangs": lambda: silent(Anthropic()),
    "breaks off": lambda: breaking(Anthropic(), OVERLOADED),
    "is throttled": lambda: failing(Anthropic(), 429),
}


@dataclass
class Settlement:
    receipt: str
    is_mailed: bool


def clerk(chat):
    """Pay, mail, give an invalid answer, and then mend it."""
    results = [text for role, text in chat if role == "tool"]
    match results:
        case []:
            return "pay", {"number": 7}
        case [_]:
            return "send_mail", {"to": "ada"}
        case [receipt, _]:
            return "final_answer", {"receipt": receipt}
    return "final_answer", {"receipt": results[0], "is_mailed": results[1] == "Sent."}


@pytest.mark.parametrize("first_model", FIRST_MODELS)
@pytest.mark.parametrize("sample", [5, pytest.param(None, marks=pytest.mark.soak)])
def test_a_turn_pays_and_mails_once_under_every_fault(first_model, sample, tmp_path, monkeypatch):
    mcp = require("mcp")
    loop = require("actonce.loop")
    mail = require("tests.starter.mail_server")
    monkeypatch.chdir(tmp_path)
    spare = Responses()
    spare.script = clerk
    model = fallback(FIRST_MODELS[first_model](), spare)
    agent = new_agent("office")
    paid = []

    async def charge(number):
        paid.append(number)
        return f"R{len(paid)}"

    async def pay(ctx, number: int) -> str:
        """Pay an invoice."""
        return await ctx.effect("charge", charge, number)

    @agent.task("settle", conversation=lambda _: "ada", retry_for="2h")
    async def settle(ctx, text: str) -> Settlement:
        async with loop.mcp_tools(ctx, mcp.Client(mail.server), effects=["send_mail"]) as tools:
            return await loop.run_turn(
                ctx, text, model=model, prompt="Settle.", tools=[pay, *tools], returns=Settlement
            )

    def scenario(bot):
        paid.clear()
        Path("sent").write_text("")
        assert bot.submit("settle", "Invoice 7").result(within="1h") == Settlement("R1", is_mailed=True)
        assert (paid, len(Path("sent").read_text().splitlines()), spare.refused) == ([7], 1, [])

    explore(agent, scenario, sample=sample)
