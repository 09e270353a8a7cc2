"""A person chats in Chromium, and each answer meets a fault. A second tab only watches."""

import asyncio
import json
import random
import shutil
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path

from tests.lab.browser import verdict
from tests.lab.browser.stage import Stage
from tests.ui.conftest import NO_BACKGROUND_NETWORKING

from actonce.lab.demo.feed import Feed
from actonce.lab.mesh import Replica
from actonce.server.http.routes.browser import MODULE, module_source

FAULTS = (
    ("kill", "serving"),
    ("kill", "running"),
    ("freeze", "serving"),
    ("freeze", "running"),
    ("restart", "all"),
)
"""The victim is the replica that sends the answer, the one that runs the turn, or each in turn."""
REQUESTS = ("buy", "approve", "deny")
WORDS = 40
CHAT_LENGTH = 25
WAIT_S = 120
PLANTS = {
    "doubles": ("message.parts = structuredClone(last.data)", "message.parts.pop()"),
    "gives-up": ('await retries.pause(new Error("the stream broke off"));', 'throw new Error("network error");'),
    "reorders": (
        "const response = await fetch(",
        'body = body?.replace(/"id":"(\\w+)","role":"user"/g, `"id":"$1${this.#next}","role":"user"`);'
        "const response = await fetch(",
    ),
}
"""Edits of the module: it keeps lost text, does not reconnect, or repeats a message with another id."""


@dataclass
class Answer:
    message: str
    fault: str
    victim: str
    after_words: int
    """0 is the moment of sending, and half of the words the moment of the order or the click."""
    pause_s: float | None = None
    """None if the fault came after the answer's end, as it may on a loaded machine."""
    faults: list[str] = field(default_factory=list)


def plan(count: int, seed: int) -> list[Answer]:
    chance = random.Random(seed)
    answers = []
    for number in range(count):
        is_at_edge = number >= len(FAULTS) and chance.random() < 0.3
        after_words = chance.choice([0, WORDS // 2] if is_at_edge else [*range(2, 10), *range(22, 30)])
        message = f"{REQUESTS[number % len(REQUESTS)]} {number}"
        answers.append(Answer(message, *FAULTS[number % len(FAULTS)], after_words))
    return answers


class Tab:
    """A page, and all that it has shown since `forget`."""

    def __init__(self, page) -> None:
        self.page = page
        self.serving: str | None = None
        """The address of the replica that has sent the latest answer."""
        self.exceptions: list[str] = []
        self._shown: list[dict] = []
        page.on("response", self._note_replica)
        page.on("pageerror", lambda error: self.exceptions.append(f"the page threw {error}"))

    def _note_replica(self, response) -> None:
        if response.request.method == "POST" and response.ok:
            self.serving = response.headers["x-replica"].rpartition(", ")[2]

    async def frames(self, message: str) -> list[verdict.Frame | None]:
        self._shown += json.loads(await self.page.evaluate("JSON.stringify(window.shown?.splice(0) ?? [])"))
        return verdict.frames_of(message, self._shown)

    async def until(self, message: str, condition: Callable[[verdict.Frame], object]) -> None:
        """An error ends the wait too, and so does `WAIT_S`. The verdict then tells."""
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            frames = await self.frames(message)
            if frames and frames[-1] is not None and (frames[-1].error is not None or condition(frames[-1])):
                return
            await asyncio.sleep(0.05)

    def forget(self) -> None:
        self._shown.clear()
        self.exceptions.clear()


def is_finished(frame: verdict.Frame) -> bool:
    return frame.status == "ready" and any(word.startswith("after-") for word in frame.words)


class Trial:
    def __init__(self, stage: Stage, browser, plant: str | None) -> None:
        self._stage = stage
        self._browser = browser
        self._plant = plant
        self._context = None
        self._tabs: list[Tab] = []

    async def open_chat(self, chat: str) -> None:
        if self._context is not None:
            await self._context.close()
        self._context = context = await self._browser.new_context()
        context.set_default_timeout(WAIT_S * 1000)
        await context.expose_function("mintToken", self._stage.mint_token)
        if self._plant is not None:
            right, wrong = PLANTS[self._plant]
            source = module_source().decode()
            assert source.count(right) == 1, f"the module has changed, and the bug {self._plant} needs another place"
            edited = source.replace(right, wrong)
            await context.route(
                f"**/{MODULE}", lambda route: route.fulfill(body=edited, content_type="text/javascript")
            )
        self._tabs = [Tab(await context.new_page()) for _ in range(2)]
        for tab in self._tabs:
            await tab.page.goto(f"{self._stage.url}/?{chat}")

    async def ask(self, answer: Answer) -> None:
        """Fills in the answer's pause and faults. The mesh is whole again afterwards."""
        tab, watcher = self._tabs
        await tab.page.fill("input", answer.message)
        async with asyncio.TaskGroup() as group:
            reading = group.create_task(self._read(tab, answer.message))
            if answer.after_words:
                await tab.until(answer.message, lambda frame: len(frame.words) >= answer.after_words)
            struck_at = time.time()
            async with self._fault(answer, tab):
                await reading
                if (frames := await tab.frames(answer.message)) and None not in frames:
                    answer.pause_s = verdict.longest_pause(frames, struck_at) or None
        await watcher.until(answer.message, is_finished)
        await self._stage.until_whole(WAIT_S)
        endings = self._stage.notes(answer.message, "after")
        for one, prefix in ((tab, ""), (watcher, "in the second tab, ")):
            faults = verdict.page_faults(await one.frames(answer.message), endings) + one.exceptions
            answer.faults += [prefix + fault for fault in faults]
            one.forget()

    async def _read(self, tab: Tab, message: str) -> None:
        await tab.page.press("input", "Enter")
        request = message.split()[0]
        if request != "buy":
            await tab.until(message, lambda frame: frame.status == "ready" and len(frame.words) >= WORDS // 2)
            if not await tab.page.get_by_role("alert").count():
                await tab.page.get_by_role("button", name=request).last.click()
        await tab.until(message, is_finished)

    def _victim(self, answer: Answer, tab: Tab) -> Replica:
        """Also notes the roles that it really has. At the moment of sending, the previous answer's replica is hit."""
        stage = self._stage
        serving = stage.at(tab.serving) if tab.serving else stage.replicas[0]
        runs = stage.notes(answer.message, "replica")
        running = stage.named(runs[-1]["replica"]) if runs else None
        if answer.victim != "all" and running in (None, serving):
            answer.victim = "any" if running is None else "both"
        return running if answer.victim == "running" else serving

    @asynccontextmanager
    async def _fault(self, answer: Answer, tab: Tab) -> AsyncIterator[None]:
        """A killed or frozen replica stays so until the answer has ended."""
        stage = self._stage
        victim = self._victim(answer, tab)
        if answer.fault == "kill":
            await victim.child.akill()
            yield
            stage.start(victim)
        elif answer.fault == "freeze":
            victim.child.freeze()
            yield
            victim.child.signal(signal.SIGCONT)
        else:
            for replica in sorted(stage.replicas, key=lambda one: one is not victim):
                await asyncio.to_thread(replica.child.stop, WAIT_S)
                stage.start(replica)
                await stage.until_whole(WAIT_S)
            yield


async def run(
    answers: list[Answer],
    folder: Path,
    *,
    sdk: int = 6,
    plant: str | None = None,
    report: Callable[[Answer], None] = lambda answer: None,
) -> None:
    """Fills in the pauses and faults of the answers."""
    from playwright.async_api import async_playwright  # the quick tests run without it

    async with Feed() as feed, Stage(folder, feed, sdk=sdk) as stage, async_playwright() as driver:
        browser = await driver.chromium.launch(executable_path=find_chromium(), args=NO_BACKGROUND_NETWORKING)
        trial = Trial(stage, browser, plant)
        for number, answer in enumerate(answers):
            if number % CHAT_LENGTH == 0 or answers[number - 1].faults:
                await trial.open_chat(f"chat-{number}")
            await trial.ask(answer)
            report(answer)
        await browser.close()
        orders = [post.body["for"] for post in feed.posts]
        for answer in answers:
            answer.faults += verdict.order_faults(answer.message, orders)


def find_chromium() -> str | None:
    return shutil.which("chromium") or shutil.which("chromium-browser")


def missing_programs() -> dict[str, str]:
    """What this machine lacks, by the variable that excuses it in CI."""
    check = ["node", "-e", "require.resolve('esbuild'), require.resolve('ai-sdk-react-3')"]
    has_packages = shutil.which("node") and subprocess.run(check, check=False, capture_output=True).returncode == 0
    needs = {
        "ACTONCE_WITHOUT_CHROMIUM": ("Chromium with Playwright", find_chromium() and find_spec("playwright")),
        "ACTONCE_WITHOUT_NGINX": ("nginx", shutil.which("nginx")),
        "ACTONCE_WITHOUT_NODE": ("Node.js with the packages of node_clients/ on NODE_PATH", has_packages),
    }
    return {variable: name for variable, (name, is_there) in needs.items() if not is_there}
