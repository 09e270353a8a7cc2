"""https:// and wss:// addresses through a real nginx, configured as the manual says."""

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.runtime.server.embedded import sees
from tests.runtime.server.secured import SECRET, TEXT, WAIT_S, cli, echo_with_both_clients, replica
from tests.transports.certificates import Authority

from actonce import Client, Tls
from actonce.lab.processes import free_port

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

MANUAL = Path(__file__).resolve().parents[3] / "runtime" / "docs" / "operations" / "secure.md"
MAIN = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr notice;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    {server}
}}
"""


@contextlib.contextmanager
def nginx(folder, front, *, upstream, tls):
    """Listens at `front` for the duration of the block."""
    program = shutil.which("nginx")
    if program is None:
        is_expected = os.environ.get("CI") and not os.environ.get("ACTONCE_WITHOUT_NGINX")
        (pytest.fail if is_expected else pytest.skip)("nginx is not on the PATH")
    server = re.search(r"```nginx\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    for written, used in {
        "listen 443": f"listen {front}",
        "/etc/ssl/a.crt": str(tls.cert),
        "/etc/ssl/a.key": str(tls.key),
        "https://127.0.0.1:7420": upstream,
    }.items():
        assert written in server
        server = server.replace(written, used)
    (folder / "nginx.conf").write_text(MAIN.format(server=server))
    command = [program, "-p", folder, "-c", "nginx.conf", "-e", "stderr"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            first_line = process.stderr.readline()
            assert "event method" in first_line, "it says so once its sockets are open"
            yield
        finally:
            process.kill()


@pytest.mark.parametrize("last_hop", ["https", "http"])
async def test_replicas_clients_and_commands_pass_through_nginx(tmp_path, last_hop):
    authority = Authority(tmp_path)
    trusting = Tls(ca=authority.ca)
    (tmp_path / "secret").write_bytes(SECRET)
    front = f"127.0.0.1:{free_port()}"
    async with replica(tmp_path, advertise=f"wss://{front}", tls=Tls(require=last_hop == "https")) as a:
        with nginx(tmp_path, front, upstream=f"{last_hop}://{a.address}", tls=authority.issue("nginx")):
            await echo_with_both_clients(f"https://{front}", secret=SECRET, tls=trusting)
            async with Client(f"https://{front}", secret=SECRET, tls=trusting) as client:
                large = await client.submit("echo", "x" * 2_000_000)
                assert len(await large.result(WAIT_S)) == 2_000_000
                assert [event async for event in large.stream()] == []

            options = ("status", "--secret-file", tmp_path / "secret", "--at")
            assert (await cli(*options, f"https://{front}", "--tls-ca", authority.ca)).exit_code == 0
            assert "is not trusted" in (await cli(*options, f"https://{front}")).stderr
            assert "needs an https:// address" in (await cli(*options, front)).stderr

            async with (
                asyncio.timeout(3 * WAIT_S),
                replica(tmp_path, "b", join=[f"wss://{front}"], tls=trusting) as b,
                replica(tmp_path, "c", join=[b.address], advertise="", tls=trusting) as c,
            ):
                # Nobody can dial c, so it has reached a at the advertised address.
                await sees(a, lambda engine: len(engine.world.transport.security().links) == 2)
                handle = await c.submit("echo", TEXT)
                assert await a.handle(handle.id).result(WAIT_S) == TEXT
                assert (await a.status())["encryption"]["encrypted"] == ["b", "c"]
