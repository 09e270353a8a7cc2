"""The page of the protocol has every message, entry and invariant, and all that it names exists."""

import re
from pathlib import Path
from typing import get_args

from tests.docs.pages import page

import actonce
from actonce.core.invariants import Invariant
from actonce.mesh.wire import messages
from actonce_crdt import Record, Unknown

PAGE = page("internals/protocol").read_text(encoding="utf-8")
SOURCE = Path(actonce.__file__).parent
SIMULATIONS = Path(__file__).parents[1] / "simulation"


def rows(heading):
    """Return the cells of each row of a section's tables, without their headers."""
    section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
    tables = re.findall(r"^\|---.*\n((?:\|.*\n)+)", section + "\n", re.MULTILINE)
    return [[cell.strip() for cell in line.strip("|").split("|")] for table in tables for line in table.splitlines()]


def names(cell):
    return re.findall(r"`([^`]+)`", cell)


def functions_in(*folders):
    sources = (path.read_text(encoding="utf-8") for folder in folders for path in folder.rglob("*.py"))
    return {name for source in sources for name in re.findall(r"^def (\w+)", source, re.MULTILINE)}


def test_every_message_is_listed_with_its_tag():
    on_the_wire = {messages.Announce: messages._Announced}
    tags = {kind.__name__: on_the_wire.get(kind, kind).__struct_config__.tag for kind in get_args(messages.Message)}
    listed = {
        name: int(tag)
        for numbers, kinds, _ in rows("Messages")
        for name, tag in zip(names(kinds), numbers.split(","), strict=True)
    }
    assert listed == tags


def test_every_entry_is_listed():
    listed = [code for codes, _, _ in rows("Entries") for code in names(codes)]
    assert sorted(listed) == sorted(kind.__struct_config__.tag for kind in get_args(Record) if kind is not Unknown)


def test_every_invariant_has_its_assertion_its_checker_and_its_planted_bug():
    table = rows("Invariants")
    checkers = functions_in(SOURCE / "sim", SIMULATIONS)
    bugs = functions_in(SIMULATIONS)
    assert [int(number) for number, *_ in table] == list(Invariant)
    for invariant, (_, _, assertion, checked_by, planted) in zip(Invariant, table, strict=True):
        [module] = names(assertion)
        assert f"Invariant.{invariant.name}," in (SOURCE / module).read_text(encoding="utf-8")
        assert set(names(checked_by)) <= checkers
        assert planted.strip("`") in bugs


def test_the_modules_and_models_exist():
    modules = [SOURCE / path for *_, cell in rows("Who waits for whom") for path in names(cell)]
    models = [SIMULATIONS / path for cell, _ in rows("Exhaustive models") for path in names(cell)]
    assert modules
    assert models
    assert [path for path in modules + models if not path.exists()] == []
