"""The directory of cells on each kind of NATS that the manual names."""

import contextlib
import re
from pathlib import Path

import anyio
import pytest
from tests.nats_cluster import WAIT_S, NatsCluster
from tests.runtime.jetstream.streams import connected, pause

from actonce.core.lock_service import LockError, LockRefused
from actonce.lab.processes import free_port
from actonce.locks.directory import open_directory

pytestmark = [pytest.mark.slow, pytest.mark.anyio]

GUIDE = Path(__file__).parents[3] / "runtime/docs/operations/cells.md"
PASSWORD = "never-to-be-shown"


async def write_and_read(url):
    """A cluster first elects a leader, and a leaf first finds its hub."""
    async with contextlib.aclosing(open_directory(url)) as service:
        with anyio.fail_after(WAIT_S):
            while True:
                with contextlib.suppress(LockError):
                    if await service.get("layout.bot") is not None:
                        return
                    await service.put("layout.bot", b"{}", 0)
                await pause(0.1)


async def copies(nats):
    async with connected(nats) as jetstream:
        return (await jetstream.stream_info("KV_cells")).config.num_replicas


@pytest.mark.parametrize("nodes", [1, 2])
async def test_a_small_cluster_has_a_copy_on_each_node(nodes, tmp_path):
    with NatsCluster(tmp_path, nodes=nodes, jetstream=True) as nats:
        await write_and_read(nats.url("cells"))
        assert await copies(nats) == nodes


@pytest.mark.parametrize("has_jetstream", [True, False])
async def test_a_leaf_node_keeps_the_bucket_or_uses_its_hub(has_jetstream, tmp_path):
    address = f"127.0.0.1:{free_port()}"
    shared = "" if has_jetstream else 'default_js_domain: {"$G": ""}'
    config = f'leafnodes {{ remotes: [{{ url: "nats://{address}" }}] }}\n{shared}'
    (tmp_path / "leaf").mkdir()
    with (
        NatsCluster(tmp_path, jetstream=True, config=f"leafnodes {{ listen: {address} }}\n{shared}") as hub,
        NatsCluster(tmp_path / "leaf", jetstream=has_jetstream, config=config) as leaf,
    ):
        await write_and_read(leaf.url("cells"))
        assert await copies(leaf if has_jetstream else hub) == 1


async def test_the_configuration_of_the_manual_admits_only_its_user_to_its_bucket(tmp_path):
    config = re.search(r"# directory.conf\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    config = f"DIRECTORY_PASSWORD: {PASSWORD}\n" + config.replace("nats-data", str(tmp_path / "data"))
    with NatsCluster(tmp_path, config=config) as nats:
        await write_and_read(nats.url("production", credentials=f"cells:{PASSWORD}"))
        for bucket, credentials, error in [
            ("production", "", LockRefused),
            ("production", f"cells:{PASSWORD}x", LockRefused),
            ("production", PASSWORD, LockRefused),
            ("staging", f"cells:{PASSWORD}", LockError),
        ]:
            async with contextlib.aclosing(open_directory(nats.url(bucket, credentials=credentials))) as service:
                with pytest.raises(error) as raised:
                    await service.get("layout.bot")
                assert PASSWORD not in f"{raised.value!r} {service.where}"
