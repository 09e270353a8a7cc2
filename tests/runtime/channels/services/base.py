"""What the loopback chat services share: a server in its own thread, a record of posts, and scripted faults."""

import asyncio
import itertools
import threading
import time
from collections import deque
from dataclasses import dataclass, field
from email.utils import formatdate

from aiohttp import web

WAIT_S = 90.0


@dataclass
class Posted:
    chat: str
    text: str
    arguments: dict
    id: str = ""
    buttons: dict = field(default_factory=dict)
    """Label -> data."""
    file: tuple | None = None
    """Name and content."""


class Service:
    """Subclasses give `routes`, `say`, `attach`, `press` and `rate_limit`, and pass each post through `accept`."""

    def __init__(self):
        self.posts = []
        self.requests = 0
        """Attempts to post."""
        self.faults = deque()
        """For the next posts: a response in place of the post; or "reset", 500 or "outage" after it is done."""
        self.holds = lambda text: False
        """Chooses one post that is done but never answered."""
        self.held = None
        self.hangs = False
        self.keeps_connections = True
        self.is_down = False
        """A gateway answers every request with 502."""
        self.files = {}
        """Id -> the content, or a function that responds in its place."""
        self.downloads = []
        self.typing = []
        self.typing_fault = None
        """A function that responds in its place."""
        self.edits = {}
        self.responses = {}
        """Click -> the refusal that its sender saw, or None."""
        self.click_limit_s = WAIT_S
        self.clicks = itertools.count(1)
        self.history_status = 200
        self.clock_ahead_s = 0.0
        self._changed = threading.Condition()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self.call(self._start())

    def now(self):
        return time.time() + self.clock_ahead_s

    def call(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(WAIT_S)

    def until(self, condition):
        with self._changed:
            assert self._changed.wait_for(condition, WAIT_S), [(post.chat, post.text[:30]) for post in self.posts]

    def poll(self, condition):
        """Wait for something that the service does not see, and return it."""
        deadline = time.monotonic() + WAIT_S
        while not (found := condition()):
            assert time.monotonic() < deadline
            with self._changed:
                self._changed.wait(0.05)
        return found

    def changed(self):
        with self._changed:
            self._changed.notify_all()

    def texts(self, chat=None):
        return [post.text for post in self.posts if chat in (None, post.chat)]

    def click(self, post, label, *, user=None):
        """Press a button, and wait for what its sender sees."""
        click = self.press(post, label, user=user)
        self.until(lambda: click in self.responses)
        return self.responses[click]

    def fail_click(self, click):
        self.responses.setdefault(click, "failed")
        self.changed()

    def question(self, number=1, chat=None):
        def asked():
            return [post for post in self.posts if post.buttons and chat in (None, post.chat)]

        self.until(lambda: len(asked()) >= number)
        return asked()[number - 1]

    def store(self, content):
        file = str(7000 + len(self.files))
        self.files[file] = content
        return file

    async def serve_file(self, request):
        file = request.match_info["file"]
        self.downloads.append(file)
        self.changed()
        content = self.files[file]
        if content is None:
            return web.Response(status=404, text=f"no {request.url}")
        return await content(request) if callable(content) else web.Response(body=content)

    async def show_typing(self, chat, response):
        self.typing.append(str(chat))
        self.changed()
        return await self.typing_fault() if self.typing_fault else response

    async def accept(self, request, perform):
        """Answer a post with what `perform` returns, unless a fault comes first."""
        self.requests += 1
        fault = self.faults.popleft() if self.faults else None
        if isinstance(fault, web.Response):
            return fault
        before = len(self.posts)
        response = perform()
        if self.held is None and len(self.posts) > before and self.holds(self.posts[-1].text):
            self.held = self.posts[-1]
            self.changed()
            await asyncio.Event().wait()
        if fault == "reset":
            request.transport.abort()
        self.is_down = fault == "outage"
        return web.Response(status=500) if fault in (500, "outage") else response

    def stop_listening(self):
        self.call(self._site.stop())

    def close(self):
        self.call(self._runner.cleanup())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _start(self):
        @web.middleware
        async def common(request, handler):
            if self.hangs:
                await asyncio.Event().wait()
            try:
                response = web.Response(status=502) if self.is_down else await handler(request)
                if not self.keeps_connections:
                    response.force_close()
                if not response.prepared:
                    response.headers["Date"] = formatdate(self.now(), usegmt=True)
                return response
            finally:
                self.changed()

        application = web.Application(middlewares=[common], client_max_size=2**25)
        application.add_routes(self.routes())
        self._runner = web.AppRunner(application, access_log=None, handler_cancellation=True, shutdown_timeout=0.05)
        await self._runner.setup()
        self._site = web.TCPSite(self._runner, "127.0.0.1", 0)
        await self._site.start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"


def length(text):
    return len(text.encode("utf-16-le")) // 2


def uploaded(part):
    with part.file:
        return part.filename, part.file.read()
