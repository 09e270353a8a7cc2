"""The garbage collector at the start of a command."""

import subprocess
import sys

from tests.release.program import CURRENT

PROBE = """
import gc
from actonce.cli.main import commands, main

@commands.command()
def probe():
    print(gc.isenabled(), gc.get_freeze_count() > frozen)

frozen = gc.get_freeze_count()
main()
"""


def test_a_command_collects_garbage_but_skips_its_imports():
    printed = subprocess.check_output([sys.executable, "-c", PROBE, "probe"], env=CURRENT.environment(), text=True)
    assert printed == "True True\n"
