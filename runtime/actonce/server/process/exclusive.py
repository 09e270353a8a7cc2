"""Ties the worker of an exclusive task to its guard's lease, so that it has ended before a successor starts.

A successor's run begins only once the earlier run's lease is over, that run was revoked, or its replica has ended. At
most `LAPSE_S` later the supervisor sends SIGTERM, and after `GRACE_S` SIGKILL. Every attempt waits longer than both.
A first attempt does too, since it may follow another task: a cancelled one, or the last occurrence of its schedule.

Not promised: anything while the supervisor does not run, as on a machine that has just woken.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - sleeps between the renewals of a real worker's deadline
import math

from actonce.engine.handler.services import HandlerServices
from actonce.model.run import Run
from actonce.server.process.child import WorkerProcess

LAPSE_S = 1.0
"""How long a worker outlives its lease, so that a late heartbeat or a change of the roster does not end it."""
GRACE_S = 5.0
"""From SIGTERM to SIGKILL. A successor relies on its predecessor's value, so this is no setting."""
MARGIN_S = 1.0
"""For clocks that run at different rates, and for a supervisor that wakes late."""
RENEW_S = 0.1


async def outwait_predecessor(services: HandlerServices, run: Run) -> None:
    """Wait until the processes of any earlier run have ended, and this run may act."""
    await asyncio.sleep(run.claimed_at + LAPSE_S + GRACE_S + MARGIN_S - services.world.now())
    while not (run.revoked or services.gate.is_open(run)):  # noqa: ASYNC110
        await asyncio.sleep(RENEW_S)


def keep_lease(services: HandlerServices, run: Run, worker: WorkerProcess) -> None:
    """Pass the run's lease on to the worker's supervisor, now and for as long as the worker is in use.

    The engine thread renews it, so a blocked handler loop does not end the worker.
    """

    def renew() -> None:
        if services.gate.shut:
            worker.kill()
        elif worker.is_usable:
            worker.extend(_deadline(run, worker, services.world.now()))
            services.world.call_later(RENEW_S, renew)

    worker.extend(run.until + LAPSE_S)
    services.tell(renew)


def _deadline(run: Run, worker: WorkerProcess, now: float) -> float:
    if run.until > -math.inf:
        return run.until + LAPSE_S
    # The guard is asking again, as after a change of the roster. The endless lease of a single voter ends here.
    return worker.deadline if worker.deadline < math.inf else now + LAPSE_S
