"""Runs a program of the manual as the transcript below it says, and writes down what really happens.

A transcript is a `text` block that begins with `> `. Its program is the nearest `python` block above it, or the nearest
`diff` block, which holds the code before and after a deploy. A comment such as `# pricing.py` begins another file.

    > submit pay 40                     what is done to the task: see `Session.perform`
    get_price("tea") -> 40              a call of a function that the program does not define, and what it returns
    charge(40) raises ConnectionError
    post desk: "Paid"
    result: "paid"                      or `failed: ERROR`; a task that is still open at the end is `waiting`

What the program prints appears as it is. Random ids and times are numbered: `<id 1>`, `<time 1>`.
"""

import ast
import builtins
import importlib
import json
import re
import sys
from collections import defaultdict, deque
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from tests.docs.pages import blocks

import actonce
from actonce.core.errors import WrongState
from actonce.testing import Harness

PRELUDE = """\
import asyncio
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from io import BytesIO
from typing import Literal
from uuid import uuid4

import actonce
from actonce import *

agent = Agent("shop")
agent.sink("desk", FileSink("desk.jsonl"))
"""
STAND_IN = "async def {0}(*args, **kwargs):\n    return outside({0!r}, args, kwargs)\n"
CALL = re.compile(r"(\w+)\(.*\)(?: -> (.+)| raises (\w+))?")
AT_POINT = re.compile(r"> (?:crash|deploy) (.+)")
VARYING = {
    "id": r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    "time": r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d[\d.+:Z]*",
}


@dataclass(frozen=True)
class Example:
    name: str
    language: str
    program: str
    transcript: str

    def source(self, *, deployed: bool) -> str:
        if self.language != "diff":
            return self.program
        other_version = "-" if deployed else "+"
        return "".join(f"{line[1:]}\n" for line in self.program.splitlines() if not line.startswith(other_version))


def examples(page: Path) -> list[Example]:
    found = []
    program = ("", "")
    for language, content in blocks(page):
        if language in ("python", "diff"):
            program = (language, content)
        elif language == "text" and content.startswith("> "):
            name = f"{page.stem}-{len(found) + 1}-{content.split()[2]}"
            found.append(Example(name, *program, content))
    return found


def run(example: Example, folder: Path) -> str:
    """The transcript of what happens."""
    session = Session(example, folder)
    try:
        return session.run()
    finally:
        session.forget_modules()


class Session:
    def __init__(self, example: Example, folder: Path) -> None:
        self.example = example
        self.folder = folder
        self.lines = []
        self.modules = []
        self.is_deployed = False
        self.posts_shown = 0
        self.outcomes_shown = set()
        self.tasks = []
        self.answers = defaultdict(deque)
        for call in filter(None, map(CALL.fullmatch, example.transcript.splitlines())):
            self.answers[call[1]].append((call[2], call[3]))

    def run(self) -> str:
        actions = deque(line for line in self.example.transcript.splitlines() if line.startswith("> "))
        with Harness(self.load(), start="2030-01-07T08:00:00Z") as self.bot:
            while actions:
                action = actions.popleft()
                self.write(action)
                while actions and AT_POINT.fullmatch(actions[0]):
                    self.restart_later(actions.popleft())
                self.perform(action.removeprefix("> ").split())
                self.write_outcomes()
            for task in self.tasks:
                if task.id not in self.outcomes_shown:
                    self.write(self.about(task, "waiting"))
        return number_varying_values("".join(f"{line}\n" for line in self.lines))

    def perform(self, words: list[str]) -> None:
        bot = self.bot
        match words:
            case ["submit", kind, *rest]:
                self.submit(kind, *" ".join(rest).split(" --"))
            case ["signal", name, *value]:
                try:
                    self.tasks[0].signal(name, json.loads(" ".join(value)))
                except WrongState:
                    self.write("refused")
            case [duration, "later"]:
                bot.skip(duration)
            case ["crash"]:
                bot.deploy(self.load())
            case ["deploy"] | ["roll", "back"]:
                bot.skip("1m")
                self.is_deployed = words == ["deploy"]
                bot.deploy(self.load())
            case ["dead", "retry", *options]:
                self.outcomes_shown.discard(self.tasks[0].id)
                values = {flag: [value] for flag, value in pairwise(options)}
                self.tasks[0].retry(
                    from_step=values.get("--from", [None])[0],
                    same=values.get("--same", ()),
                    unrelated=values.get("--unrelated", ()),
                    void_answers="--void-answers" in options,
                    accept_differences="--accept-differences" in options,
                )
            case ["doubts", "resolve", answer]:
                self.tasks[0].resolve(answer.removeprefix("--"))
            case ["doubts", "resolve", "--posted", "--result", result]:
                self.tasks[0].resolve("posted", result=json.loads(result.strip("'")))
            case ["cancel"]:
                self.tasks[0].cancel()
            case _:
                raise ValueError(f"no such action: {words}")

    def submit(self, kind: str, payload: str, *flags: str) -> None:
        options = {"key": len(self.tasks) + 1, **dict(flag.split() for flag in flags)}
        options["after"] = options.get("after", "").split()
        try:
            task = self.bot.submit(kind, json.loads(payload), **options)
        except actonce.ActonceError as error:
            self.write(f"refused: {type(error).__name__}")
        else:
            self.tasks.append(task)
            self.outcomes_shown.discard(task.id)

    def restart_later(self, action: str) -> None:
        point = AT_POINT.fullmatch(action)[1]
        self.is_deployed |= action.startswith("> deploy")
        self.bot.at(point, lambda: self.write(action))
        self.bot.deploy(self.load(), at=point)

    # The program

    def load(self) -> actonce.Agent:
        """Import it afresh, as a new process would."""
        self.forget_modules()
        first, *named = re.split(r"^# (\w+)\.py\n", self.example.source(deployed=self.is_deployed), flags=re.MULTILINE)
        files = {"bot": first, **dict(zip(named[::2], named[1::2], strict=True))}
        stand_ins = [STAND_IN.format(name) for name in undefined_names(PRELUDE + files["bot"])]
        files["bot"] = "\n".join([PRELUDE, *stand_ins, files["bot"]])
        folder = self.folder / str(len(list(self.folder.iterdir())))
        folder.mkdir()
        for name, source in files.items():
            (folder / f"{name}.py").write_text(source)
        self.modules = list(files)
        sys.path.insert(0, str(folder))
        try:
            module = importlib.import_module("bot")
        finally:
            sys.path.remove(str(folder))
        module.outside = self.call
        module.print = lambda *values: self.write(" ".join(map(str, values)))
        return module.agent

    def forget_modules(self) -> None:
        for name in ("bot", *self.modules):
            sys.modules.pop(name, None)

    def call(self, name: str, args: tuple, kwargs: dict) -> object:
        """A function that the program does not define answers as the transcript says."""
        arguments = [*map(show, args), *(f"{key}={show(value)}" for key, value in kwargs.items())]
        call = f"{name}({', '.join(arguments)})"
        result, error = self.answers[name].popleft() if self.answers[name] else (None, None)
        if error:
            self.write(f"{call} raises {error}")
            raise (getattr(actonce, error, None) or getattr(builtins, error))(f"{name} has failed")
        self.write(f"{call} -> {result}" if result else call)
        return json.loads(result or "null")

    # The transcript

    def write(self, line: str) -> None:
        self.write_posts()
        self.lines.append(line)

    def write_posts(self) -> None:
        self.lines += [f"post {post.sink}: {show(post.body)}" for post in self.bot.sent[self.posts_shown :]]
        self.posts_shown = len(self.bot.sent)

    def write_outcomes(self) -> None:
        self.write_posts()
        for task in self.tasks:
            if task.id not in self.outcomes_shown and (outcome := outcome_of(task)):
                self.outcomes_shown.add(task.id)
                self.write(self.about(task, outcome))

    def about(self, task, line: str) -> str:
        return line if task.id == self.tasks[0].id else f"{line} ({task.id})"


def outcome_of(task) -> str:
    if task.state == "done":
        return f"result: {show(task.result())}"
    if task.state == "failed":
        try:
            task.result()
        except actonce.TaskFailed as error:
            if error.__cause__ is not None:
                return f"failed: {type(error.__cause__).__name__}"
            return str(error).partition("' ")[2]
    return "cancelled" if task.state == "cancelled" else ""


def show(value: object) -> str:
    return json.dumps(value, default=str, ensure_ascii=False)


def undefined_names(source: str) -> list[str]:
    used, defined = set(), {*dir(builtins), *actonce.__all__}
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Name(id=name, ctx=ast.Load()):
                used.add(name)
            case ast.alias(name=name) | ast.Name(id=name) | ast.arg(arg=name) | ast.ExceptHandler(name=name):
                defined.add(name)
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                defined.add(name)
    return sorted(used - defined)


def number_varying_values(text: str) -> str:
    for kind, pattern in VARYING.items():
        for number, value in enumerate(dict.fromkeys(re.findall(pattern, text)), 1):
            text = text.replace(value, f"<{kind} {number}>")
    return text
