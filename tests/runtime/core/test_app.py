"""The version of an app follows its code, wherever that lies."""

import compileall
import importlib
import shutil
import sys
import zipfile
from itertools import count

import pytest

from actonce.core.app import VERSION_VARIABLE
from actonce.core.handler_source import HandlerSource

BOT = """
async def handler(ctx, payload):
    import fees

    return fees.FEE
"""
FILES = {
    "shop/__init__.py": "",
    "shop/bot.py": BOT,
    "shop/plugins/loaded_by_name.py": "RATE = 1\n",
    "fees.py": "from taxes import TAX\nFEE = 15  # euros\n",
    "taxes.py": 'TAX = "#1"\n',
    "unrelated.py": "X = 1\n",
}
PLACES = ["folder", "site-packages", "zip", "folder in a zip", "compiled"]


@pytest.fixture
def load(tmp_path, monkeypatch):
    """The source of the handler, from a fresh copy of the app with these edits."""
    numbers = count()

    def forget():
        for name in [name for name in sys.modules if name.partition(".")[0] == "shop"]:
            del sys.modules[name]

    def load(place, edits=None):
        root = tmp_path / str(next(numbers)) / "lib"
        for name, text in (FILES | (edits or {})).items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        if place == "site-packages":
            (root / "shop-1.dist-info").mkdir()
            (root / "shop-1.dist-info/RECORD").write_text("".join(f"{name},,\n" for name in FILES))
        elif place == "compiled":
            compileall.compile_dir(root, legacy=True, quiet=1)
            for file in root.rglob("*.py"):
                file.unlink()
        elif "zip" in place:
            archive = root.parent / "app.zip"
            with zipfile.ZipFile(archive, "w") as packed:
                for file in root.rglob("*.py"):
                    packed.write(file, file.relative_to(root if place == "zip" else root.parent))
            shutil.rmtree(root)
            root = archive if place == "zip" else archive / "lib"
        forget()
        with monkeypatch.context() as patch:
            patch.syspath_prepend(root)
            return HandlerSource(importlib.import_module("shop.bot").handler)

    yield load
    forget()


@pytest.mark.parametrize("place", PLACES)
def test_an_edit_of_any_of_its_modules_is_another_version(load, place):
    edits = [
        {},
        {"shop/bot.py": BOT.replace("FEE", "FEE * 2")},
        {"shop/plugins/loaded_by_name.py": "RATE = 2\n"},
        {"fees.py": FILES["fees.py"].replace("15", "25")},
        {"taxes.py": 'TAX = "#2"\n'},
    ]
    sources = [load(place, one) for one in edits]
    assert len({one.app_version() for one in sources}) == len(edits)
    assert [one.version == sources[0].version for one in sources] == [True, False, True, True, True]


@pytest.mark.parametrize("place", PLACES)
def test_comments_and_files_that_it_does_not_import_are_no_edit(load, place):
    edits = {"fees.py": "from taxes import TAX\n\n# Per trip.\nFEE = 15\n", "unrelated.py": "X = 2\n"}
    edits["shop/bot.py"] = BOT.replace("fees\n", "fees  # late\n\n")
    assert load(place, edits).app_version() == load(place).app_version()


def test_it_is_the_same_wherever_the_source_lies(load):
    assert len({load(place).app_version() for place in PLACES if place != "compiled"}) == 1


def test_another_distribution_counts_by_its_list_of_files(load):
    def with_library(digest):
        return load("folder", {"taxes-1.dist-info/RECORD": f"taxes.py,sha256={digest},9\n"}).app_version()

    assert with_library("old") == with_library("old") != with_library("new")


def test_the_variable_covers_what_is_no_code(load, monkeypatch):
    source = load("folder")
    before = source.app_version()
    monkeypatch.setenv(VERSION_VARIABLE, "prompts-2")
    assert source.app_version() != before


def test_a_module_that_is_imported_later_changes_nothing(load, monkeypatch):
    before = load("folder").app_version()
    monkeypatch.setitem(sys.modules, "fees", sys)
    assert load("folder").app_version() == before
