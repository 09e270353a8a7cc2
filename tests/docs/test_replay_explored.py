"""`explore` fails each wrong program of `replay_programs.md`, and passes its right form, with the same scenario."""

import asyncio
import re
from dataclasses import dataclass
from uuid import uuid4

import pytest
from tests.agents import new_agent
from tests.docs.pages import PROGRAMS

from actonce import Context, Effect, FileSink
from actonce.testing import explore

PAGE = PROGRAMS.read_text(encoding="utf-8").partition("\n## Parallel steps")[0]


def programs(first_words):
    blocks = re.findall(rf"(?m)^(?:{first_words})(?:.+\n)+\n```python\n((?:.*\n)+?)```", PAGE)
    return {re.search(r'@agent\.task\("(\w+)"', block)[1]: block for block in blocks}


WRONG = programs("Wrong")
RIGHT = programs("Right|Also right") | {  # the manual gives these in words
    "order": WRONG["order"].replace("in_stock(item)", 'ctx.step("stock", in_stock, item)'),
    "ticket": WRONG["ticket"].replace("uuid4()", "await ctx.uuid()"),
    "pay": WRONG["pay"].replace("ctx.step", "ctx.effect"),
    "book": """
@agent.task("book")
async def book(ctx, seat):
    await ctx.effect("reserve", reserve, seat)
    await ctx.step("check", check_passport)
    await ctx.post("desk", f"{seat} is yours.")

@agent.on_failure("book")
async def undo(ctx, failure):
    await ctx.effect("release", release, failure.payload)
""",
}
EXPECTED = {
    "welcome": ("ann", "send_mail ann Welcome, send_mail ann Any questions."),
    "order": ("tea", "ship tea"),
    "ticket": ("No coffee", r"open_ticket (\S+), close_ticket \1"),
    "pay": (40, "charge 40"),
    "remind": ("May", "send_mail ann, send_mail bob"),
    "buy": (10000, "charge 7500"),
    "book": ("12A", "reserve 12A"),
}
"""By kind, the payload, and a pattern for all that the outside world may see."""
WAITS = {"welcome": "sleep", "ticket": "sleep", "buy": "wait_for approval"}
"""These programs are replayed after their wait, so they fail without a fault."""


def explore_program(kind, source, folder, **options):
    payload, expected = EXPECTED[kind]
    seen = []

    def action(name):
        async def act(*args):
            seen.append(" ".join(map(str, [name, *args])))

        return act

    async def in_stock(item):
        return f"ship {item}" not in seen

    async def unpaid(month):
        return [user for user in ("ann", "bob") if f"send_mail {user}" not in seen]

    async def check_passport():
        await asyncio.sleep(0)

    agent = new_agent("shop")
    agent.sink("desk", FileSink("desk.jsonl"))
    actions = ["send_mail", "ship", "reorder", "open_ticket", "close_ticket", "charge", "reserve", "release"]
    names = {one.__name__: one for one in (Context, Effect, dataclass, uuid4, in_stock, unpaid, check_passport)}
    file = folder / "bot.py"
    file.write_text(source)
    given = {"__name__": __name__, "agent": agent, **names, **{name: action(name) for name in actions}}
    exec(compile(source, file, "exec"), given)

    def scenario(bot):
        seen.clear()
        task = bot.submit(kind, payload)
        if kind == "buy":
            task.signal("approval", True)
        task.result(within="2h")
        assert re.fullmatch(expected, ", ".join(seen)), "the world saw otherwise"

    return explore(agent, scenario, **options)


def test_every_wrong_program_has_a_scenario():
    assert WRONG.keys() == EXPECTED.keys()
    assert len(WRONG) == PAGE.count("\nWrong")


@pytest.mark.slow
@pytest.mark.parametrize("kind", EXPECTED)
def test_a_wrong_program_fails_in_a_trial_that_its_right_form_passes(kind, tmp_path_factory):
    with pytest.raises(AssertionError, match=r"StepsChanged|the world saw otherwise") as failed:
        explore_program(kind, WRONG[kind], tmp_path_factory.mktemp("wrong"))
    trial = re.search('only="(.*)"', str(failed.value))
    assert (trial is None) == (kind in WAITS)
    only = f"crash during {WAITS[kind]}" if trial is None else trial[1].replace("step charge", "effect charge")
    explore_program(kind, RIGHT[kind], tmp_path_factory.mktemp("right"), only=only)


@pytest.mark.soak
@pytest.mark.parametrize("kind", EXPECTED)
def test_a_right_program_passes_every_trial(kind, tmp_path):
    assert explore_program(kind, RIGHT[kind], tmp_path).takeovers
