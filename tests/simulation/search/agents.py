"""Declares a generated program as the agent of one simulated process."""

import asyncio
import linecache
import zlib
from contextlib import suppress
from functools import lru_cache, partial

from tests.agents import new_agent
from tests.simulation.search.evidence import Hook, hook_word, reason
from tests.simulation.search.programs import UNLOADING_SLEEP_S
from tests.simulation.search.services import WARM_UP, ServiceSink
from tests.simulation.search.setups import SERVICES, WITNESS

from actonce import Agent, WaitTimeout, idempotency_key

CONVERSATION = "ada"
ROUND_TRIPS_MAX = 4


@lru_cache(maxsize=1)
def compiled(source):
    file = f"generated-{zlib.crc32(source.encode())}.py"
    linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
    return compile(source, file, "exec")


def load(mesh, world):
    """Return the program's functions. They call no bound methods in steps, since a step records changes to `self`."""

    async def ask(word, failing_calls):
        return await mesh.services.ask(world, word, failing_calls)

    async def write_letter(customer, recent):
        with suppress(OSError):
            await mesh.services.ask(world, f"letter to {customer}")
        return f"Welcome back, {customer}" if customer in recent else f"Dear {customer}"

    def declared(service, name, key=None):
        return ServiceSink(mesh.services, world, service).effect(name, key)

    def request_signal(ctx, name, delay_s):
        mesh.users.request_signal(ctx.task, name, delay_s)
        return name

    def client_of(service):
        async def send(request):
            return await mesh.services.call(world, service, str(request), idempotency_key(), is_post=False)

        return send

    def wait_for(action, timeout):
        """A program that insists on an action needs the time for its round trips."""
        return asyncio.wait_for(action, timeout and timeout + 2 * ROUND_TRIPS_MAX * mesh.setup.one_way_s)

    def caught(error):
        mesh.operator.spared.add(f"turn{mesh.turn}")
        return reason(repr(error))

    def report_failure(request, error):
        mesh.services.report_failure(world, request, error)

    def is_first_process():
        return world.process.pid == mesh.holders[mesh.turn][0]

    given = (ask, write_letter, declared, request_signal, report_failure, caught, is_first_process, WaitTimeout)
    namespace = {"__name__": "generated"} | {value.__name__: value for value in given}
    namespace |= {service: client_of(service) for service in SERVICES}
    namespace |= {"gather": asyncio.gather, "wait_for": wait_for} | mesh.chore_tasks.names(world)
    exec(compiled(mesh.program.source), namespace)
    return namespace


async def remember(value):
    return value


def make_agent(mesh, world):
    if world.name == WITNESS:
        return Agent("shop")  # as `actonce witness` makes it
    program, setup = mesh.program, mesh.setup
    handlers = load(mesh, world)
    agent = new_agent("shop", guard=mesh.changes.guard_of(world.name))
    if setup.store_outage:
        agent.lock("etcd://simulated/shop")
    for service in SERVICES:
        agent.sink(service, ServiceSink(mesh.services, world, service))
    if program.chore:
        mesh.chore_tasks.declare(agent, world, handlers["chore"])
    if program.cart:
        mesh.cart_tasks.declare(agent, world, handlers["ask"])
    if program.wallet:
        mesh.wallet_tasks.declare(agent, world)
    if program.incidents:
        mesh.incident_tasks.declare(agent, world)
    if program.pager:
        mesh.pager_tasks.declare(agent, world)
    if program.races:
        mesh.race_tasks.declare(agent, world)
    conversation = (lambda key: CONVERSATION) if program.is_conversation else None

    async def run_turn(number, ctx):
        """If a fault asks for a late replay, the caller gets to see whether that came to the same result."""
        result = await handlers[f"turn{number}"](ctx)
        if not mesh.faults.replays_after_heal(world, number):
            return result
        first = await ctx.step("remember", remember, result)
        await ctx.sleep(UNLOADING_SLEEP_S)
        return result if result == first else {"first": first, "replayed": result}

    @agent.task("turn", retries=program.retries, conversation=conversation)
    async def turn(ctx, key):
        await world.alive()
        number = int(key.removeprefix("turn"))
        mesh.turn_began(world, number)
        work = partial(run_turn, number)
        result = await (handlers["billed"](ctx, key, work) if program.bills else work(ctx))
        mesh.note(f"{world.name} returns from {key}")
        mesh.has_returned[number].set()
        return result

    @agent.task("child")
    async def child(ctx, word):
        await world.alive()
        mesh.evidence.children.add(word)
        return await handlers["child"](ctx, word)

    @agent.task("target")
    async def target(ctx, key):
        await ctx.wait_for("end")
        return "spared"

    async def warm_up(ctx, service):
        await ctx.post(service, WARM_UP)

    if setup.blind_sinks:
        agent.task("warm_up")(warm_up)

    @agent.task("reminder")
    async def reminder(ctx, word):
        await ctx.post("feed", f"too early:{word}")

    # An unguarded bystander stays on its replica, or it would rightly run on both sides of a cut.
    # A lagging member is left behind only if all its kinds have the guard.
    @agent.task("available", guard="majority" if setup.lagging else "available", placement="local", stand_in_after="1h")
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
        effects = tuple(effect.key for effect in failure.effects)
        mesh.note(f"{world.name} begins {ctx.task} with {word} and {effects}")
        mesh.evidence.hooks.setdefault(ctx.task, Hook(failure.task, word, effects, mesh.loop.time()))
        await handlers["hook"](ctx, hook_word(ctx.task, word))

    if program.has_hook:
        agent.on_failure("turn")(hook)
        agent.on_failure("target")(hook)
    return agent
