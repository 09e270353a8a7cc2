"""Replicas that get their turns over HTTP, from this process."""

from __future__ import annotations

import itertools

from actonce.lab.bench.pool import WorkerFailed
from actonce.lab.bench.turns.deployment import Deployment
from actonce.lab.bench.turns.worker import KIND, RESULT_LIMIT_S
from actonce.lab.bench.turns.workload import Payload, drive, own_usage
from actonce.lab.wire import Wire


class HttpDeployment(Deployment):
    """Each turn is one `POST /submit` that waits for the outcome, on a kept connection."""

    async def drive(self, *, turns: int, in_flight: int, prefix: str) -> list[float]:
        wires = [Wire(port) for port in itertools.islice(itertools.cycle(self.ports), in_flight)]
        idle = list(wires)

        async def run_turn(payload: Payload) -> None:
            wire = idle.pop()
            body = {"kind": KIND, "key": payload["key"], "payload": payload}
            status, answer = await wire.ask("POST", "/submit?wait=60", body, limit_s=RESULT_LIMIT_S)
            if status == 202 and "ok" not in answer:
                status, answer = await wire.ask("GET", f"/result/{answer['task']}?wait=60", limit_s=RESULT_LIMIT_S)
            if not answer.get("ok"):
                raise WorkerFailed(f"turn {payload['key']} got the answer {status}: {answer}")
            idle.append(wire)

        try:
            return await drive(run_turn, turns=turns, in_flight=in_flight, prefix=prefix)
        finally:
            for wire in wires:
                wire.close()

    async def usage(self) -> dict[str, float]:
        """With the CPU time of the caller."""
        usage = await super().usage()
        return usage | {"cpu_s": usage["cpu_s"] + own_usage()["cpu_s"]}
