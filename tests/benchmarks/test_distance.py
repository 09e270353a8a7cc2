"""The benchmark with distance: its links delay what they carry, and its turns are checked."""

import asyncio
import subprocess
import sys
import time
from contextlib import closing

import pytest
from benchmarks.turns.cluster import distance, systems
from benchmarks.turns.cluster.links import Links
from benchmarks.turns.cluster.workload import KEYED_POSTS
from benchmarks.turns.systems import ROOT

from actonce.lab.bench.pool import WorkerFailed

SHORT_RUN = """
import asyncio
from benchmarks.loopback import isolate
isolate()
from benchmarks.turns.cluster import distance, systems
print(asyncio.run(distance.measure(systems.SYSTEMS[0], distance.Load(turns=10, settle_s=0)))["even_p50_ms"])
"""


@pytest.mark.anyio
async def test_a_link_takes_the_round_trip_of_its_far_end_and_keeps_the_bytes():
    async def echo(reader, writer):
        with closing(writer):
            for _ in range(2):
                writer.write(await reader.readexactly(len(data)))

    data = bytes(range(251)) * 2000
    links = Links([0, 0])
    async with (
        await asyncio.start_server(echo, "127.0.0.1", 0) as server,
        links.relay((0, 1), server.sockets[0].getsockname()[1]) as port,
    ):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            for round_trip_s in (0.02, 0.15):
                links.round_trips_s[1] = round_trip_s
                began = time.monotonic()
                writer.write(data)
                assert await reader.readexactly(len(data)) == data
                assert time.monotonic() - began >= round_trip_s
            assert await reader.read() == b""


@pytest.mark.anyio
async def test_a_doubled_or_missing_post_fails_the_run(tmp_path):
    class Careless(systems.Cluster):
        client_ports = (0,)

        async def run_turn(self, wires, payload, limit_s):
            (tmp_path / KEYED_POSTS).write_text("t0 one-key\nt0 another\n")

    with pytest.raises(WorkerFailed, match="1 posts were doubled, and 2 are missing"):
        await distance.time_turns(Careless(tmp_path, systems.SYSTEMS[0]), "t", distance.Load(rate=1000, turns=3))


@pytest.mark.soak
def test_each_step_of_real_replicas_takes_a_round_trip():
    done = subprocess.run([sys.executable, "-c", SHORT_RUN], cwd=ROOT, capture_output=True, text=True)
    if "it needs root" in done.stderr:
        pytest.skip("delayed links need root and iptables")
    assert done.returncode == 0, done.stderr
    assert float(done.stdout) > 5 * distance.NEAR_S * 1000
