"""A guest with one chat in a browser tab. Every rendering of the page is kept and judged."""

import asyncio
import hashlib
import time

from tests.lab.project import verdict
from tests.lab.project.verdict import Frame

BUTTONS = {"buy": "Approve", "decline": "Decline"}
OBSERVER = """
let previous;
new MutationObserver(() => {
  const text = (selector) => document.querySelector(selector)?.textContent ?? "";
  const frame = {
    rows: [...document.querySelectorAll("article")].map((row) => [[...row.classList].at(-1), row.textContent.trim()]),
    error: text("[role=alert]"),
    is_unavailable: text("[role=status]").includes("The assistant is unavailable"),
    is_busy: document.querySelector("[aria-busy=true]") !== null,
    is_asking: document.querySelector(".approval.open") !== null,
  };
  if (JSON.stringify(frame) !== previous) window.noteFrame({ ...frame, at: Date.now() / 1000 });
  previous = JSON.stringify(frame);
}).observe(document, { subtree: true, childList: true, characterData: true, attributes: true });
"""


async def until(condition):
    while not condition():  # noqa: ASYNC110 - the model's threads change what is awaited too
        await asyncio.sleep(0.02)


class Visitor:
    def __init__(self, page):
        self.page = page
        self.requests = []
        self.frames = [Frame([])]
        """Since the latest request began."""
        self.faults = {}
        """An ordered set."""

    @classmethod
    async def arrive(cls, browser, url):
        context = await browser.new_context(reduced_motion="reduce", viewport={"width": 900, "height": 600})
        context.set_default_timeout(0)  # the trial limits each wait
        visitor = cls(await context.new_page())
        visitor.page.on("pageerror", lambda error: visitor.note([f"the page threw {error}"]))
        await context.expose_function("noteFrame", visitor._see)
        await context.add_init_script(OBSERVER)
        await visitor.page.goto(url)
        return visitor

    @property
    def shown(self):
        return self.frames[-1]

    def note(self, faults):
        self.faults |= dict.fromkeys(faults)

    async def user(self):
        """The id that the backend derives from the cookie."""
        (cookie,) = await self.page.context.cookies()
        return f"guest-{hashlib.sha256(cookie['value'].encode()).hexdigest()[:32]}"

    async def prepare(self, request):
        """Go as far as the moment at which the fault is aimed."""
        self.requests.append(request)
        del self.frames[:-1]
        await self.page.fill("#message", request.message)
        if request.aim == "send":
            return
        await self._send()
        if request.item and request.aim != "model":
            await until(lambda: self.shown.is_asking)
        if request.item and request.aim == "answer":
            await self.decide(request)
        if request.aim in ("model", "answer"):
            await until(lambda: request.is_held)

    async def finish(self, request, delay_s):
        """Go on after the fault, and note the longest pause of the answer."""
        struck_at = time.time()
        if request.wish == "stop":
            await asyncio.sleep(delay_s)
            await self.page.click("[aria-label=Stop]")
            await until(lambda: self.shown.has_finished(request))
        request.may_go_on.set()
        if request.aim in ("send", "click"):
            await asyncio.sleep(delay_s)
        if request.aim == "send":
            await self._send()
        if request.item and request.aim in ("send", "model", "click"):
            await self.decide(request)
        await until(lambda: self.shown.has_finished(request))
        request.pause_s = verdict.longest_pause(self.frames, request, struck_at)

    async def decide(self, request):
        await until(lambda: self.shown.is_asking)
        await self.page.dispatch_event(f".approval.open button:text('{BUTTONS[request.wish]}')", "click")

    async def reload(self):
        await self.page.reload()
        await self.page.wait_for_selector("article")
        while await self.page.get_by_role("button", name="Earlier messages").count():
            await self.page.evaluate("document.querySelector('.messages > button')?.click()")
            await asyncio.sleep(0.2)
        await self.page.evaluate("new Promise((resolve) => setTimeout(resolve, 100))")

    async def _send(self):
        await self.page.wait_for_selector("[aria-label=Send][aria-disabled=false]")
        await self.page.press("#message", "Enter")

    def _see(self, fields):
        self.frames.append(Frame(**fields))
        faults = verdict.frame_faults(self.shown, self.requests)
        if faults and not self.faults:  # the next rendering may be right again, and leave no trace of this one
            print(f"The first wrong rendering: {self.shown}")
        self.note(faults)
