"""A test file is left to the release's run only if that runs the same code."""

from pathlib import Path

import pytest
from tests.release.old_tests.unchanged import is_unchanged

TEST = Path("tests/chats/test_chat.py")
FILES = {
    str(TEST): "from tests.chats import people",
    "tests/chats/people.py": "from ..harness import run",
    "tests/harness.py": "import tests.marks",
    "tests/marks.py": "import pytest",
}


def write(root, files):
    (root / TEST).parent.mkdir(parents=True)
    for name, text in files.items():
        (root / name).write_text(text)
    return root


@pytest.mark.parametrize("edited", [*FILES, "tests/chats/conftest.py", "tests/unused.py"])
def test_an_edit_counts_in_all_code_that_the_test_uses(edited, tmp_path):
    current = write(tmp_path / "current", FILES | {edited: "LIMIT = 2"})
    assert is_unchanged(TEST, current, write(tmp_path / "released", FILES)) == (edited == "tests/unused.py")


def test_code_that_reads_the_checkout_counts_as_changed(tmp_path):
    root = write(tmp_path, FILES | {"tests/marks.py": "HERE = Path(__file__)"})
    assert not is_unchanged(TEST, root, root)
