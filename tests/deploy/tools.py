"""Finds and calls the programs that check the deployment files."""

import os
import shutil
import subprocess

import pytest

START_S = 240


def program(name):
    found = shutil.which(name)
    if found is None:
        pytest.skip(f"{name} is not installed: see tests/README.md")
    return found


def call(*command, **environment):
    return subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
