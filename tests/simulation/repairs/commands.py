"""An operator who knows only what a stopped task's error says, and the loader of the code that is deployed."""

import importlib.util
import re
import shlex
import sys
import tempfile
from pathlib import Path

from actonce import TaskFailed

STOPS_MAX = 8


def load_module(folder, source):
    """Import this source as a new version of the module `payables`."""
    path = Path(tempfile.mkdtemp(dir=folder), "payables.py")
    path.write_text(source)
    spec = importlib.util.spec_from_file_location("payables", path)
    module = sys.modules["payables"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def error_of(task):
    """Return the error with which the task ends, or "" if it succeeds."""
    try:
        task.result(within="4h")
    except TaskFailed as failure:
        return str(failure)
    return ""


def commands_in(error):
    """Return the commands that begin a line of the error, each as the arguments of the harness's `retry`."""
    commands = []
    for command in re.findall(r"^`actonce dead retry ([^`]*)`", error, flags=re.MULTILINE):
        _task, *words = shlex.split(command)
        options = {}
        while words:
            name = words.pop(0).removeprefix("--").replace("-", "_")
            if name in ("accept_differences", "void_answers"):
                options[name] = True
            elif name == "from":
                options["from_step"] = words.pop(0)
            else:
                options.setdefault(name, []).append(words.pop(0))
        commands.append(options)
    return commands


def follow(task, *, is_same=None):
    """Run the first printed command until the task succeeds, unless `is_same` tells the two shown actions apart."""
    for _ in range(STOPS_MAX):
        if not (error := error_of(task)):
            return
        if "StepsChanged" not in error:  # the options of the first retry were refused
            task.retry()
            continue
        commands = commands_in(error)
        assert commands, f"no way on: {error}"
        shown = re.findall(r"^  \w+: .*?, with (.*)$", error, flags=re.MULTILINE)
        unrelated = [options for options in commands if "unrelated" in options]
        is_unrelated = is_same is not None and unrelated and not is_same(shown[0], shown[-1])
        task.retry(**(unrelated if is_unrelated else commands)[0])
    raise AssertionError(f"the commands do not end the task: {error}")
