"""A client's network in virtual time. It leads to the real `HttpApi` of each simulated replica."""

import asyncio
import random
from dataclasses import replace

from actonce.client.network import Fault, Network, NoAnswer, Response
from actonce_transports.http import make_request, response_headers

DELAY_S = 0.001


class SimNetwork(Network):
    def __init__(self, deployment, name, world=None):
        """`world` is that of the replica that calls, if one does."""
        super().__init__()
        self.deployment = deployment
        self.world = world
        self.name = name
        self.rng = random.Random(f"{deployment.seed}/{name}")

    def now(self):
        return asyncio.get_running_loop().time()

    def jitter(self):
        return self.rng.random()

    def new_key(self):
        return f"{self.rng.getrandbits(104):026X}"

    async def sleep(self, seconds):
        await asyncio.sleep(seconds)

    async def admit_request(self, *, for_stream):
        return lambda: None

    async def close(self):
        pass

    async def send(self, message):
        await asyncio.sleep(DELAY_S)
        name = message.address.host
        engine = self.deployment.engine(name)
        if engine.world.dead or name in self.deployment.unreachable or (self.world and self.world.dead):
            raise NoAnswer(message.address, Fault.NOT_CONNECTED)
        if name in self.deployment.silent:
            await asyncio.sleep(message.timeout_s)
            raise NoAnswer(message.address, Fault.TIMED_OUT, message.timeout_s)
        self.deployment.requests.append((self.name, name, f"{message.method} {message.target}"))
        parts = asyncio.Queue()
        watchers = []
        serving = asyncio.create_task(self._serve(engine, message, parts, watchers.append))
        serving.add_done_callback(lambda _: parts.put_nowait(Fault.CLOSED))
        engine.world.on_kill.append(serving.cancel)

        async def read():
            try:
                part = await asyncio.wait_for(parts.get(), message.timeout_s)
            except TimeoutError:
                part = Fault.TIMED_OUT
            if isinstance(part, Fault):
                raise NoAnswer(message.address, part, message.timeout_s)
            return part

        async def close():
            if not serving.done() and head.on_leave is not None:
                head.on_leave()
            serving.cancel()

        try:
            head = await read()
        except asyncio.CancelledError:
            for on_leave in watchers:
                on_leave()
            raise
        return Response(status=head.status, headers=head.headers, read=read, close=close)

    async def _serve(self, engine, message, parts, watch_leaving):
        headers = [(name.encode(), value.encode("latin-1")) for name, value in message.headers.items()]
        request = make_request(message.method.encode(), message.target.encode(), headers, loopback=False)
        try:
            response = await self.deployment.apis[engine](
                replace(request, body=message.body, watch_leaving=watch_leaving)
            )
            await asyncio.sleep(DELAY_S)
            parts.put_nowait(replace(response, headers=dict(response_headers(response))))
            if response.stream is None:
                parts.put_nowait(response.body)
            else:
                async for part in response.stream:
                    parts.put_nowait(part)
            parts.put_nowait(None)
        except Exception as error:
            self.deployment.failures.append(error)
            raise
