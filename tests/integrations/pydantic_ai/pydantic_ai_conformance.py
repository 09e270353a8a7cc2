"""PydanticAI's `DurableEngineSuite` on three real replicas. `test_runs.py` runs this file in a process of its
own, because collecting it imports the framework.

Every recovery is a takeover: the replica that has the task stops, and another one replays its recorded steps.
"""

import asyncio
from dataclasses import dataclass, field

import pytest
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun
from tests.agents import new_agent
from tests.integrations.model_server import WAIT_S

import actonce
from actonce.integrations.pydantic_ai import ActonceDurability
from actonce_crdt import unpack_value

SETTINGS = actonce.Settings(drain_s=0.01, heartbeat_s=0.25, contact_window_s=3, suspicion_s=3)
"""A takeover may wait for the suspicion to end, so a longer one makes the suite slow."""


@dataclass(kw_only=True)
class Job:
    assistant: object
    prompt: str
    inherited: list | None = None
    """If set, the first owner only records these steps, as if its run had stopped after them."""
    owners: list = field(default_factory=list)
    steps: list = field(default_factory=list)
    outputs: asyncio.Queue = field(default_factory=asyncio.Queue)


class Engine:
    name = "Actonce"

    def __init__(self, folder):
        self.folder = folder
        self.replicas = {}
        self.jobs = {}

    async def start(self, name):
        agent = new_agent("conformance")

        @agent.task("run", retries=0)
        async def run(ctx, key):
            await self.perform(ctx, self.jobs[key], name)

        join = [replica.address for replica in self.replicas.values()]
        replica = actonce.Replica(
            agent, name=name, data=self.folder / name, listen="127.0.0.1:0", new=not join, join=join, settings=SETTINGS
        )
        self.replicas[name] = await asyncio.create_task(replica.__aenter__())  # they are not left in reverse order
        await replica.settled()

    async def stop(self, name):
        await self.replicas.pop(name).__aexit__(None, None, None)

    async def perform(self, ctx, job, owner):
        job.owners.append(owner)
        is_first = len(job.owners) == 1
        output = None
        if is_first and job.inherited is not None:
            for step in job.inherited:
                name, _, key = step.name.rpartition(":")
                await ctx.step(actonce.Step(name, key=key), unpack_value, step.result)
        else:
            try:
                output = (await job.assistant.run(job.prompt)).output
            except Exception as error:
                output = error
        job.steps = await self.replicas[owner].inspect(lambda engine: engine.steps.of_run(ctx._run))
        job.outputs.put_nowait(output)
        if is_first:
            await asyncio.Event().wait()

    def durability(self):
        return ActonceDurability(reads=["extra_tool", "first", "second"])

    async def run(self, agent, prompt):
        return await self.submit(Job(assistant=agent, prompt=prompt))

    async def recover(self, run, *, after=None):
        job = self.jobs[run.id]
        if after is not None:
            run = await self.submit(Job(assistant=job.assistant, prompt=job.prompt, inherited=job.steps[:after]))
            job = self.jobs[run.id]
        (owner,) = job.owners
        await self.stop(owner)
        recovered = await self.next_run(run.id)
        assert job.owners[1] != owner
        await self.start(owner)
        return recovered

    async def submit(self, job):
        key = str(len(self.jobs))
        self.jobs[key] = job
        await next(iter(self.replicas.values())).submit("run", key, key=key)
        return await self.next_run(key)

    async def next_run(self, key):
        job = self.jobs[key]
        output = await asyncio.wait_for(job.outputs.get(), WAIT_S)
        units = [step.name.removeprefix(f"{job.assistant.name}__") for step in job.steps]
        assert units
        return EngineRun(key, output, units=units)


class TestActonce(DurableEngineSuite):
    @pytest.fixture
    async def engine(self, tmp_path):
        engine = Engine(tmp_path)
        try:
            for name in "abc":
                await engine.start(name)
            yield engine
        finally:
            for name in list(engine.replicas):
                await engine.stop(name)
