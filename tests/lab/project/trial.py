"""Waves of requests, each with a fault that is aimed at them."""

import asyncio
import itertools
import random
import signal
import time
from contextlib import asynccontextmanager, suppress

from tests.deploy.stack import REPLICAS
from tests.lab.project import verdict
from tests.lab.project.hosting import Image
from tests.lab.project.model import REMINDER_S
from tests.lab.project.verdict import Request
from tests.lab.project.visitor import Visitor, until

AIMS = (
    ("remind", "model"),  # while the model chooses the tool
    ("buy", "click"),  # just before the click
    ("buy", "post"),  # while the order is on its way to the shop
    ("stop", "model"),
    ("remind", "send"),  # just before the message is sent
    ("buy", "answer"),  # in mid-answer, after the tool
    ("buy", "model"),
    ("remind", "answer"),
    ("buy", "send"),
    ("decline", "click"),
)
"""A wish, and the moment of its fault. The victim is the replica that runs the first request of the wave."""
FIRST = (("remind", "model"), ("remind", "model"), ("buy", "post"), ("buy", "click"), ("buy", "post"))
"""Without the guard, the first two would each be doubled."""
WAIT_S = 120
SHORT_CUT_S = 5
CLICK_DELAY_S = 0.8
"""At most so long after the fault. Caddy still takes the victim for ready then."""


class Trial:
    def __init__(self, site, model, browser, seed):
        self.visitors = []
        self.requests = []
        self.notices = {}
        """The faults under which a page called the assistant unavailable, although two replicas could serve."""
        self._site = site
        self._wire = site.wire
        self._model = model
        self._browser = browser
        self._chance = random.Random(seed)
        self._first = itertools.cycle(FIRST)
        self._others = itertools.cycle(AIMS[1:] + AIMS[:1])

    @property
    def faults(self):
        return [fault for visitor in self.visitors for fault in visitor.faults]

    async def run(self, plan):
        """Strike with each of these methods, and judge. It ends early if a page shows something wrong."""
        playing = asyncio.create_task(self._play(plan))
        await until(lambda: playing.done() or self.faults)
        playing.cancel()
        with suppress(asyncio.CancelledError):
            await playing
        if self.faults:
            await self._let_doubles_show()

    async def admit(self):
        """Open the page for one more visitor."""
        self.visitors.append(await Visitor.arrive(self._browser, self._site.stack.url))
        return self.visitors[-1]

    async def cut(self):
        async with self.wave(f"cut {SHORT_CUT_S} s") as victim:
            self._cut_off(victim)
            await asyncio.sleep(SHORT_CUT_S)
            self._wire.heal()

    async def cut_until_answered(self):
        """An answer that waits for the heal never ends."""
        async with self.wave("cut") as victim:
            self._cut_off(victim)
            await asyncio.sleep(SHORT_CUT_S)
        self._wire.heal()

    async def long_cut(self):
        async with self.wave("cut 60 s") as victim:
            self._cut_off(victim)
            heals_at = time.monotonic() + 60
        async with self.wave("heal after 60 s", not_before=heals_at):
            self._wire.heal()

    async def mute(self):
        async with self.wave("one-way cut, outgoing") as victim:
            self._wire.cut((self._site.node(victim), other) for other in self._peers(victim))
            await asyncio.sleep(SHORT_CUT_S)
        self._wire.heal()

    async def deafen(self):
        async with self.wave("one-way cut, incoming") as victim:
            self._wire.cut((other, self._site.node(victim)) for other in self._peers(victim))
            await asyncio.sleep(SHORT_CUT_S)
        self._wire.heal()

    async def unplug(self):
        """Caddy, the model and the shop lose the replica too."""
        async with self.wave("cut from everything") as victim:
            self._wire.partition([self._site.node(victim)], [0, *self._peers(victim)])
            await asyncio.sleep(SHORT_CUT_S)
        self._wire.heal()

    async def flap(self):
        async with self.wave("flapping") as victim:
            for _ in range(4):
                self._cut_off(victim)
                await asyncio.sleep(self._chance.uniform(0.5, 3))
                self._wire.heal()
                await asyncio.sleep(self._chance.uniform(0.2, 1.5))

    async def kill(self):
        async with self.wave("kill") as victim:
            await self._site.stack.processes[victim].akill()
        await self._site.restart(victim)

    async def kill_shop(self):
        async with self.wave("kill of the shop"):
            await self._site.stack.processes["shop"].akill()
            await self._site.restart("shop")

    async def deploy(self):
        """Of a new prompt. Waves go on until deploy.sh has ended."""
        site = self._site
        bot = site.project / "app" / "bot.py"
        bot.write_text(bot.read_text().replace("Answer briefly.", "Be kind."))
        site.image = Image(site.project, site.folder / "second image")
        async with self.wave("deploy"):
            deploying = asyncio.create_task(site.deploy())
        while not deploying.done():
            async with self.wave("deploy"):
                pass
        await deploying

    async def outage(self):
        """Two replicas are killed, and deploy.sh brings them back. A newcomer sends a first message meanwhile."""
        site = self._site
        async with self.wave("two replicas down", is_outage=True):
            killed_at = time.time()
            for name in ("b", "c"):
                await site.stack.processes[name].akill()
            async with asyncio.timeout(WAIT_S):
                await until(lambda: all(visitor.shown.is_unavailable for visitor in self.visitors))
                print(f"all pages said after {time.time() - killed_at:.1f} s that the assistant is unavailable")
                newcomer = await self.admit()
                request = self._new_request("buy", "send", "two replicas down")
                await newcomer.prepare(request)
                buying = asyncio.create_task(newcomer.finish(request, 0))
                await until(lambda: newcomer.shown.is_unavailable and newcomer.shown.is_busy)
            for number, visitor in enumerate(self.visitors):
                await visitor.page.screenshot(path=site.folder / f"unavailable-{number}.png")
                if ["user", visitor.requests[-1].message] not in visitor.shown.rows:
                    visitor.note(["the page lost its message while the assistant was unavailable"])
            status = await site.status("a")
            (site.folder / "status.txt").write_text(status)
            assert "minority side (1 of 3 voters reachable)" in status, status
            await site.deploy()
        async with asyncio.timeout(WAIT_S):
            await buying
            await until(lambda: not any(visitor.shown.is_unavailable for visitor in self.visitors))

    async def judge(self):
        """Judge each chat as it stands, and again after a reload."""
        await self._site.until_whole()
        await asyncio.sleep(REMINDER_S + 2)  # a second reminder would be due by now
        try:
            async with asyncio.timeout(WAIT_S):
                await until(self._have_reminders_come)
        except TimeoutError:
            pass  # the verdict names them
        orders = await self._site.orders()
        for visitor in self.visitors:
            user = await visitor.user()
            ordered = [order["item"] for order in orders if order["user"] == user]
            visitor.note(verdict.final_faults(visitor.shown, visitor.requests, ordered))
            async with asyncio.timeout(WAIT_S):
                await visitor.reload()
            visitor.note(verdict.final_faults(visitor.shown, visitor.requests, ordered))

    @asynccontextmanager
    async def wave(self, fault, *, not_before=0.0, is_outage=False):
        """Bring a request of each visitor to its aim, and give the victim. The block strikes, while they go on.

        Raises:
            TimeoutError: a request did not get to its aim, or was not answered.
        """
        wishes = [next(self._first), *itertools.islice(self._others, len(self.visitors) - 1)]
        requests = [self._new_request(wish, aim, fault) for wish, aim in wishes]
        visitors = self._chance.sample(self.visitors, len(requests))  # the turns of one chat prefer one replica
        pairs = list(zip(visitors, requests, strict=True))
        async with asyncio.timeout(WAIT_S):
            await asyncio.gather(*(visitor.prepare(request) for visitor, request in pairs))
        await asyncio.sleep(not_before - time.monotonic())
        await self._post_orders([(visitor, request) for visitor, request in pairs if request.aim == "post"])
        victim = requests[0].replica
        async with asyncio.timeout(None) as limit, asyncio.TaskGroup() as group:
            for visitor, request in pairs:
                group.create_task(visitor.finish(request, self._chance.uniform(0, CLICK_DELAY_S)))
            yield victim
            limit.reschedule(asyncio.get_running_loop().time() + WAIT_S)
        if not is_outage and any(frame.is_unavailable for visitor in self.visitors for frame in visitor.frames):
            self.notices[fault] = None
        slowest = max(requests, key=lambda request: request.pause_s)
        print(f"{fault:22} {victim}  longest pause {slowest.pause_s:5.2f} s ({slowest.wish} at {slowest.aim})")

    async def _play(self, plan):
        try:
            for fault in plan:
                await fault(self)
                await self._site.until_whole()
            await self.judge()
        except TimeoutError:
            last = [(visitor, visitor.requests[-1]) for visitor in self.visitors if visitor.requests]
            hung = [f"{one}: {visitor.shown}" for visitor, one in last if not visitor.shown.has_finished(one)]
            self.visitors[0].note([f"a wait did not end under {self.requests[-1].fault}", *hung])

    async def _let_doubles_show(self):
        """Let both sides of a cut finish. A page shows what they have both done only after the heal."""
        for request in self.requests:
            request.may_go_on.set()
        await asyncio.sleep(SHORT_CUT_S)
        self._wire.heal()
        await asyncio.sleep(2 * REMINDER_S)

    def _new_request(self, wish, aim, fault):
        request = Request(len(self.requests) + 1, wish, aim, fault)
        self.requests.append(request)
        self._model.requests[request.message] = request
        return request

    async def _post_orders(self, pairs):
        """Click while the shop is frozen. It thaws just after the fault, so an order arrives without its receipt."""
        if pairs:
            shop = self._site.stack.processes["shop"]
            shop.signal(signal.SIGSTOP)
            await asyncio.gather(*(visitor.decide(request) for visitor, request in pairs))
            await asyncio.sleep(self._chance.uniform(0, 0.4))
            asyncio.get_running_loop().call_later(0.1, shop.signal, signal.SIGCONT)

    def _have_reminders_come(self):
        pairs = ((visitor, request) for visitor in self.visitors for request in visitor.requests)
        return all(visitor.shown.reminders(request) for visitor, request in pairs if request.wish == "remind")

    def _peers(self, victim):
        return [self._site.node(name) for name in REPLICAS if name != victim]

    def _cut_off(self, victim):
        self._wire.partition([self._site.node(victim)], self._peers(victim))
