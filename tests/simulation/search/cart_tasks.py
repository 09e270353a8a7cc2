"""Declares the handlers of a cart, and plays its customers."""

import asyncio
import json

from tests.simulation.search.carts import ENDED, REFUSED, SCANS, is_for_sale

from actonce.facade.queries import Queries

TASK = "cart/cart"
RESEND_S = 0.1
LOOK_S = 0.03


class CartTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.cart = mesh.program.cart
        self.evidence = mesh.evidence

    def declare(self, agent, world, ask):
        mesh, drawn = self.mesh, self.cart

        async def show_size(ctx, size):
            ctx.set_attributes(size=size)

        @agent.task("cart")
        async def cart(ctx, _):
            await world.alive()
            mesh.holder = world.name
            mesh.holders[0].append(world.process.pid)
            mesh.note(f"{world.name} begins the cart")
            ctx.set_attributes(stage="open", size=0)
            packer = await ctx.spawn("packer", None, attributes={"cart": ctx.task})
            lines, scans = [], []
            while True:
                idle = {"idle": ctx.sleep(drawn.idle_s)} if drawn.idle_s else {}
                scanned = {side: ctx.wait_for(side) for side in ("left", "right")}
                name, call = await ctx.first(add=ctx.next_call("add"), close=ctx.wait_for("close"), **scanned, **idle)
                if name == "close":
                    break
                if name in scanned:
                    scans.append(name)
                if name != "add":
                    continue
                if not is_for_sale(call.value):
                    await call.refuse("not for sale")
                    continue
                lines.append([call.value, await ctx.step("price", ask, call.value, ())])
                if drawn.answers_first:
                    await call.answer(lines)
                await ctx.signal(packer, "piece", "piece")  # all are equal, and none is a repeat
                if not drawn.answers_first:
                    await call.answer(lines)
                if drawn.shows_size_in_step:
                    await ctx.step("show", show_size, ctx, len(lines))
                else:
                    ctx.set_attributes(size=len(lines))
            await ctx.signal(packer, "piece", None)
            _, [packed] = await ctx.first(packed=ctx.gather(packer), late=ctx.sleep("1d"))
            ctx.set_attributes(stage="packed")
            return {"lines": lines, "packed": packed, "scans": scans}

        @agent.task("packer")
        async def packer(ctx, _):
            pieces = []
            while piece := await ctx.wait_for("piece"):
                pieces.append(piece)
            await ctx.sleep(0.3)  # so that the cart is unloaded while it gathers
            return pieces

    async def run(self):
        if self.cart is None:
            return
        users = self.mesh.users
        await users.send_task("cart", "cart", attributes={"customer": "ada"})
        watcher = self.mesh.in_background(self.watch_sizes())
        shopping = asyncio.gather(*map(self.shop, self.cart.customers))
        is_due = shopping if self.cart.closes_after_s is None else asyncio.sleep(self.cart.closes_after_s)
        await asyncio.gather(is_due, self.scan())
        await users.send_signal(TASK, "close")
        await shopping
        await users.until_told("cart")
        watcher.cancel()

    async def scan(self):
        """As a client does, repeat each signal at any member, with the same request id."""
        for number, side in enumerate(SCANS):
            body = {"task": TASK, "name": side, "request_id": f"scan-{number}"}
            while not await self.mesh.post(self.mesh.rng.choice(self.mesh.names), "/signal", body):  # noqa: ASYNC110
                await asyncio.sleep(RESEND_S)

    async def shop(self, wishes):
        for pause_s, item in wishes:
            await asyncio.sleep(pause_s)
            await self.call(item)

    async def call(self, item):
        """Repeat a call at any member, with the same key, until it has an outcome."""
        body = {"task": TASK, "name": "add", "key": item, "value": item, "wait": 1}
        while True:
            response = await self.mesh.request(self.mesh.rng.choice(self.mesh.names), "/call", body)
            if (reply := reply_in(response)) is not None:
                break
            await asyncio.sleep(RESEND_S)
        if reply not in self.evidence.replies[item]:
            self.evidence.replies[item].append(reply)

    async def watch_sizes(self):
        """A restarted replica may have lost what was not on its disk, so each process is a reader of its own."""
        while True:
            for engine in self.mesh.live():
                size = (Queries(engine).attributes(TASK) or {}).get("size")
                seen = self.evidence.sizes[str(engine.me)]
                if size is not None and seen[-1:] != [size]:
                    seen.append(size)
            await asyncio.sleep(LOOK_S)

    async def look_back(self):
        """Once all has settled, repeat every call, and read the attributes everywhere."""
        if self.cart is not None:
            for item in list(self.evidence.replies):
                await self.call(item)
            for engine in self.mesh.live():
                self.evidence.attributes[engine.me.name] = Queries(engine).attributes(TASK)


def reply_in(response):
    """What a response tells the caller, or None if the call must be repeated."""
    if response is None:
        return None
    if response.status == 200:
        return json.loads(response.body)["result"]
    return {"CallRefused": REFUSED, "WrongState": ENDED}.get(response.headers.get("actonce-error"))
