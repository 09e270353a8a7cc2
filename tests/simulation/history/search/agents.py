"""Declares a generated program as the agent of one simulated process."""

import asyncio
import linecache
import zlib
from functools import lru_cache

from tests.simulation.history.search.doubt_programs import OPTIONS
from tests.simulation.history.search.doubt_services import UnreliableSink
from tests.simulation.history.search.evidence import reason
from tests.simulation.history.search.services import ServiceSink

from actonce import Agent, Effect, EffectInDoubt, WaitTimeout, idempotency_key

CONVERSATION = "ada"


@lru_cache(maxsize=1)
def compiled(source):
    file = f"generated-{zlib.crc32(source.encode())}.py"
    linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
    return compile(source, file, "exec")


def load(mesh, world):
    """Return the program's functions. They call no bound methods in steps, since a step records changes to `self`."""

    async def ask(word, failing_calls):
        return await mesh.services.ask(world, word, failing_calls)

    async def act(word):
        return await mesh.services.act(world, word, idempotency_key())

    async def look_up(key):
        return await mesh.services.look_up(world, key)

    def request_signal(ctx, name, delay_s):
        mesh.request_signal(ctx.task, name, delay_s)
        return name

    def client_of(service):
        async def send(request):
            return await mesh.services.call(world, service, request, idempotency_key(), is_post=False)

        return send

    def report_failure(request, error):
        mesh.services.report_failure(world, request, error)

    given = (ask, act, look_up, request_signal, reason, Effect, EffectInDoubt, WaitTimeout)
    namespace = {"__name__": "generated"} | {value.__name__: value for value in given}
    namespace |= {service: client_of(service) for service in OPTIONS}
    namespace |= {"report_failure": report_failure, "wait_for": asyncio.wait_for}
    exec(compiled(mesh.program.source), namespace)
    return namespace


def make_agent(mesh, world):
    program = mesh.program
    handlers = load(mesh, world)
    agent_policy = {"on_doubt": "pause"} if program.on_doubt == "pause" else {}
    task_policy = {"on_doubt": "ask"} if program.on_doubt == "ask" else {}
    agent = Agent("shop", guard="majority", replay=program.replay, **agent_policy)
    for service in OPTIONS if program.on_doubt else ():
        agent.sink(service, UnreliableSink(mesh.services, world, service))
    agent.sink("out", ServiceSink(mesh.services, world))
    conversation = (lambda key: CONVERSATION) if program.is_conversation else None

    @agent.task("turn", retries=program.retries, conversation=conversation, **task_policy)
    async def turn(ctx, key):
        await world.alive()
        number = int(key.removeprefix("turn"))
        mesh.turn_began(world, number)
        result = await handlers[key](ctx)
        mesh.note(f"{world.name} returns from {key}")
        mesh.has_returned[number].set()
        return result

    @agent.task("child", **task_policy)
    async def child(ctx, word):
        await world.alive()
        mesh.evidence.children.add(word)
        return await handlers["child"](ctx, word)

    @agent.task("target")
    async def target(ctx, key):
        await ctx.wait_for("end")
        return "spared"

    @agent.task("reminder")
    async def reminder(ctx, word):
        await ctx.post("out", f"too early:{word}")

    # An unguarded bystander stays on its replica, or it would rightly run on both sides of a cut.
    @agent.task("available", guard="available", placement="local", stand_in_after="1h")
    @agent.task("majority", placement="local")
    async def stand_by(ctx, key):
        bystander = next(bystander for bystander in program.bystanders if bystander.key == key)
        await mesh.has_returned[bystander.turn].wait()
        await asyncio.sleep(bystander.delay_s)
        await world.alive()
        mesh.note(f"{world.name} runs {key}")
        return await handlers[bystander.handler](ctx, key)

    async def hook(ctx, failure):
        await world.alive()
        word = f"{failure.payload}:{reason(failure.error)}"
        mesh.evidence.hooks.add(word)
        await handlers["hook"](ctx, word)

    if program.has_hook:
        agent.on_failure("turn")(hook)
        agent.on_failure("target")(hook)
    return agent
