"""Declares the handler of a wallet, and plays its customer and its operator."""

import asyncio

from tests.simulation.search.services import ServiceSink
from tests.simulation.search.setups import WITNESS
from tests.simulation.search.wallets import BASE

from actonce import NonRetryable, idempotency_key


class WalletTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.wallet = mesh.program.wallet
        self.repaired = set()
        self.failed = set()
        """The numbers of the payments whose step has failed."""

    def declare(self, agent, world):
        mesh = self.mesh
        orders = {order.key: order for order in self.wallet.orders}
        is_new_code = world.name in mesh.changes.deployed

        async def charge(request):
            return await mesh.services.call(world, "bank", request, idempotency_key(), is_post=False)

        async def post(ctx, request):
            await ctx.post("bank", request)

        async def check(number):
            if number not in self.repaired:
                self.failed.add(number)
                raise NonRetryable(f"<broken{number}>")

        def append(ctx, payment):
            ctx.conversation.list("log").append(payment.word)
            ctx.memory.text("notes").append(f"{payment.word} ")

        @agent.task("wallet", conversation=lambda key: "ada", retries=0)
        async def wallet(ctx, key):
            await world.alive()
            mesh.holder = world.name
            mesh.holders[key].append(world.process.pid)
            mesh.note(f"{world.name} begins {key}")
            for payment in orders[key].payments:
                balance = ctx.conversation["balance"] = ctx.conversation.get("balance", 0) + BASE**payment.number
                ctx.memory.counter("total").add(BASE**payment.number)
                if not is_new_code:
                    append(ctx, payment)
                # A replay stops unless it comes to the same balance as the run that has paid.
                request = payment.word if payment.way == "declined effect" else f"{payment.word}~{balance}"
                if payment.way == "post":
                    await ctx.post("bank", request)
                elif payment.way == "post in a step":
                    await ctx.step("send", post, ctx, payment.word)
                else:
                    await ctx.effect(ServiceSink(mesh.services, world, "bank").effect("bank", None), charge, request)
                if is_new_code:
                    append(ctx, payment)
                if payment.pause_s:
                    await ctx.sleep(payment.pause_s)
                if payment.is_broken:
                    await ctx.step("check", check, payment.number)

    async def run(self):
        if self.wallet is None:
            return
        mesh = self.mesh
        for order in self.wallet.orders:
            await mesh.users.send_task("wallet", order.key)
            if order.cancel_after_s is not None:
                await asyncio.sleep(order.cancel_after_s)
                await mesh.post(mesh.rng.choice(mesh.names), f"/cancel/wallet/{order.key}")
            await mesh.users.until_told(order.key)
            if order.is_retried_at_once:
                await self.retry(order)
        for name in mesh.names.removesuffix(WITNESS) if self.wallet.deploys else ():
            await mesh.changes.deploy(name)
        for order in self.wallet.orders:
            if not order.is_retried_at_once:
                await self.retry(order)

    async def retry(self, order):
        mesh = self.mesh
        for _ in range(order.retries):
            if any(ok for ok, _ in mesh.evidence.results[order.key]):
                return
            self.repaired |= self.failed
            mesh.users.await_next_result(order.key)
            await mesh.operator.retry(order.key)
            await mesh.users.until_told(order.key)
