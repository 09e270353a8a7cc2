"""One real replica of an app, and a user who says yes to each question that they are shown.

The working folder holds all that outlasts a deploy: the journal, the app's database, and outside.jsonl. The app logs
its posts and effects there. The user adds each answer, and each question that a chat shows.
"""

import json
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import httpx
from tests.integrations.deploys.catalog import App, Request
from tests.integrations.deploys.installs import Install
from tests.processes import WAIT_S, Process

import actonce
import actonce_crdt
import actonce_transports

PRODUCT = [Path(package.__file__).parent.parent for package in (actonce, actonce_crdt, actonce_transports)]
"""Replicas run the source that this Python has imported."""
READING_S = 0.5
"""How long the user looks at a question before answering."""
PATIENCE_S = 30.0
"""After this long without a question or an outcome, the user gives up."""
MOST_ANSWERS = 6


@dataclass(frozen=True)
class Ending:
    is_done: bool
    text: str
    """The result, or why there is none."""


class Stage:
    """Runs the app inside `with`. Leaving drains the replica, as a deploy does."""

    def __init__(self, app: App, folder: Path, code: Install, policy: str) -> None:
        self.app = app
        self.folder = folder
        self._code = code
        self._policy = policy
        self._agent = f"{app.name}.agent:agent"

    def __enter__(self) -> Stage:
        self.folder.mkdir(parents=True, exist_ok=True)
        arguments = ("run", self._agent, "--name", "a", "--new", "--listen", "127.0.0.1:0", "--json")
        command = (self._code.python, "-m", "actonce")
        self._replica = Process(self.folder, *arguments, command=command, environment=self._environment(self._code))
        try:
            self._address = self._replica.settled()
        except BaseException:
            self._replica.close()
            raise
        self._http = httpx.Client(base_url=f"http://{self._address}", timeout=WAIT_S, trust_env=False)
        return self

    def __exit__(self, *_: object) -> None:
        self._http.close()
        self._replica.stop(WAIT_S)

    def check(self, code: Install) -> dict:
        """The report of `actonce check` on other code."""
        command = (code.python, "-m", "actonce", "check", self._agent, "--at", self._address, "--timeout=60s", "--json")
        ended = subprocess.run(command, cwd=self.folder, env=self._environment(code), capture_output=True, text=True)
        if not ended.stdout:
            raise RuntimeError(f"actonce check ended with status {ended.returncode}: {ended.stderr}")
        return json.loads(ended.stdout)

    def submit(self, request: Request) -> None:
        if self.app.is_chat:
            accepted = self._post(f"/chat/{self.app.kind}/{request.ref}", text=request.payload, key="1")
        else:
            accepted = self._post("/submit", kind=self.app.kind, payload=request.payload, key=request.ref)
        self._note("submitted", request, task=accepted["task"])

    def task(self, request: Request) -> str:
        return self.lines(request, "submitted")[0]["task"]

    def lines(self, request: Request, *actions: str) -> list[dict]:
        """What the outside world has seen of a request, in order."""
        text = (self.folder / "outside.jsonl").read_text(encoding="utf-8")
        lines = [json.loads(line) for line in text.split("\n")[:-1]]
        return [line for line in lines if line["ref"] == request.ref and (not actions or line["action"] in actions)]

    def answer(self, request: Request, questions: int = MOST_ANSWERS) -> Ending | None:
        """Say yes to so many questions. Returns None if the task then waits at a further one."""
        for _ in range(questions):
            if ending := self._await_question(request):
                return ending
            self._say_yes(request)
        return self._await_question(request)

    def _await_question(self, request: Request) -> Ending | None:
        started = time.monotonic()
        shown_at = {}

        def has_news() -> bool:
            now = time.monotonic()
            if self._ending(request):
                return True
            if not (question := self._open_question(request)):
                return now > started + PATIENCE_S
            return now > shown_at.setdefault(question["text"], now) + READING_S

        self._replica.until("a question or an outcome", has_news, WAIT_S)
        if ending := self._ending(request):
            return ending
        if self._open_question(request):
            return None
        waits = self._get(f"/explain/{self.task(request)}").get("waiting_for")
        return Ending(False, f"neither asks nor ends; it waits for {waits}")

    def _ending(self, request: Request) -> Ending | None:
        response = self._http.get(f"/result/{self.task(request)}", params={"wait": "0.1s"})
        if response.status_code == 404:
            return None
        outcome = response.raise_for_status().json()
        return Ending(outcome["ok"], str(outcome["result"]))

    def _open_question(self, request: Request) -> dict | None:
        if self.app.is_chat:
            self._read_chat(request)
        dialogue = self.lines(request, "question", "yes")
        return dialogue[-1] if dialogue and dialogue[-1]["action"] == "question" else None

    def _read_chat(self, request: Request) -> None:
        seen = [(line["key"], line["text"]) for line in self.lines(request, "question")]
        for turn in self._get(f"/chat/{self.app.kind}/{request.ref}")["turns"]:
            for shown in turn["approvals"]:
                if (shown["key"], shown["question"]) not in seen:
                    self._note("question", request, text=shown["question"], signal=shown["signal"], key=shown["key"])

    def _say_yes(self, request: Request) -> None:
        """A chat's button names its question. Other answers have no key, like the guide's `actonce signal`."""
        question = self.lines(request, "question")[-1]
        self._note("yes", request, text=question["text"])
        key = {"key": question["key"]} if self.app.is_chat else {}
        self._post("/signal", task=self.task(request), name=question["signal"], value=True, **key)

    def _note(self, action: str, request: Request, **details: object) -> None:
        with (self.folder / "outside.jsonl").open("a", encoding="utf-8") as log:
            log.write(json.dumps({"action": action, "ref": request.ref, **details}) + "\n")

    def _get(self, path: str) -> dict:
        return self._http.get(path).raise_for_status().json()

    def _post(self, path: str, **body: object) -> dict:
        return self._http.post(path, json=body).raise_for_status().json()

    def _environment(self, code: Install) -> dict[str, str]:
        environment = {name: value for name, value in os.environ.items() if name != "ON_CHANGED"}
        environment["PYTHONPATH"] = os.pathsep.join(str(path) for path in (*code.paths, *PRODUCT))
        return environment if self._policy == "default" else environment | {"ON_CHANGED": self._policy}
