import contextlib
import secrets
import ssl

import httpx
import pytest
from tests.deploy.tools import START_S, call, program
from tests.runtime.locks.servers import etcd_server, running

from actonce.lab.processes import Child, free_port


@pytest.fixture
def kubernetes(tmp_path):
    """A client of an API server of our own, on the loopback interface, with no nodes."""
    server = program("kube-apiserver")
    key = tmp_path / "accounts.key"
    assert call(program("openssl"), "genrsa", "-out", str(key), "2048").returncode == 0
    token = secrets.token_hex(16)
    (tmp_path / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    port = free_port()
    api = Child("kube-apiserver", tmp_path / "api.log")
    with running(etcd_server(tmp_path)) as etcd, contextlib.closing(api):
        options = {
            "etcd-servers": f"http://127.0.0.1:{etcd.port}",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": port,
            "cert-dir": tmp_path,
            "token-auth-file": tmp_path / "tokens.csv",
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-account-issuer": f"https://127.0.0.1:{port}",
            "service-cluster-ip-range": "10.0.0.0/24",
        }
        api.start([server, *(f"--{name}={value}" for name, value in options.items())])

        def connect():
            return httpx.Client(
                base_url=f"https://127.0.0.1:{port}",
                verify=ssl.create_default_context(cafile=tmp_path / "apiserver.crt"),
                headers={"Authorization": f"Bearer {token}"},
                timeout=60,
                trust_env=False,
            )

        def is_ready():
            with contextlib.suppress(OSError, httpx.TransportError), connect() as client:
                return client.get("/readyz").status_code == 200

        api.until("readiness", is_ready, START_S)
        with connect() as client:
            yield client
