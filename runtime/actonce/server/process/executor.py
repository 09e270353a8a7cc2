"""Connects a replica to its worker processes."""

from __future__ import annotations

from dataclasses import dataclass, replace

from actonce.core.settings import Settings
from actonce.core.world import Cancel
from actonce.engine.handler.context_calls import Calls
from actonce.engine.handler.services import HandlerServices
from actonce.model.agent import Agent
from actonce.model.run import Run
from actonce.server.process.attempt import ProcessAttempt
from actonce.server.process.pool import WorkerPool, workers_max
from actonce.server.process.target import check_not_importing, locate


@dataclass(frozen=True, slots=True)
class _Killing:
    job: Cancel
    pool: WorkerPool
    run: Run

    def cancel(self) -> None:
        self.job.cancel()
        self.pool.kill(self.run)


class ProcessExecutor:
    """Runs the handlers of the kinds with `executor="process"`. It starts no process before the first such task."""

    def __init__(self, agent: Agent, settings: Settings) -> None:
        """
        Raises:
            ConfigError: a worker could not import one of these handlers, or this is a worker that imports one.
        """
        check_not_importing()
        self._agent = agent
        self._targets = {kind: locate(agent, spec) for kind, spec in agent.tasks.items() if spec.executor == "process"}
        self._pool = WorkerPool(workers_max(settings))

    def services_for(self, services: HandlerServices, run: Run) -> HandlerServices:
        """The services with which `run_handler` calls this run's handler in the right place."""
        if run.spec.executor != "process":
            return services
        return replace(services, call_in_process=self._call)

    def killing(self, job: Cancel, run: Run) -> Cancel:
        """The run's job, whose cancellation also kills its worker."""
        return _Killing(job, self._pool, run) if run.spec.executor == "process" else job

    async def _call(self, calls: Calls, payload: bytes) -> object:
        spec = calls.run.spec
        target = self._targets.get(spec.kind) or locate(self._agent, spec)
        attempt = ProcessAttempt(pool=self._pool, target=target, calls=calls)
        return await attempt.perform(payload)

    async def close(self) -> None:
        """End all workers."""
        await self._pool.close()
