"""Real NATS servers on the loopback interface: one, or a cluster."""

import os
import shutil
import signal
import sys
from pathlib import Path

from actonce.lab.processes import Child, free_port

WAIT_S = 60
READY = "Server is ready"


class NatsCluster:
    """`config` is added to the configuration of each node."""

    def __init__(self, folder, *, nodes=1, jetstream=False, config=""):
        self.folder = folder
        self.ports = [free_port() for _ in range(nodes)]
        route_ports = [free_port() for _ in range(nodes)]
        self._nodes = [Child(f"NATS node {node}", folder / f"nats-{node}.txt") for node in range(nodes)]
        for node, port in enumerate(self.ports):
            lines = [f"server_name: n{node}", f"listen: 127.0.0.1:{port}", config]
            if jetstream:
                lines.append(f'jetstream {{ store_dir: "{folder / f"nats-{node}"}" }}')
            if nodes > 1:
                routes = ", ".join(f'"nats://127.0.0.1:{other}"' for other in route_ports)
                lines.append(f"cluster {{ name: test, listen: 127.0.0.1:{route_ports[node]}, routes: [{routes}] }}")
            (folder / f"nats-{node}.conf").write_text("\n".join(lines) + "\n")

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()

    def url(self, name, *, credentials="", scheme="nats"):
        hosts = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        return f"{scheme}://{credentials}{'@' if credentials else ''}{hosts}/{name}"

    def start(self, *nodes):
        """Start these nodes, or all that are down, and wait until they accept clients."""
        program = shutil.which("nats-server", path=f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
        assert program is not None, "nats-server is not here: pip install -e '.[dev]'"
        starting = nodes or [node for node, child in enumerate(self._nodes) if not child.is_running]
        for node in starting:
            self._nodes[node].start([program, "-c", self.folder / f"nats-{node}.conf"])
        for child in (self._nodes[node] for node in starting):
            child.until("readiness", lambda child=child: READY in child.output())

    def kill(self, *nodes):
        """SIGKILL for these nodes at once, or for all."""
        victims = [self._nodes[node] for node in nodes] or self._nodes
        for child in victims:
            child.signal(signal.SIGKILL)
        for child in victims:
            child.kill()

    def freeze(self, node=0):
        self._nodes[node].freeze()

    def thaw(self, node=0):
        self._nodes[node].signal(signal.SIGCONT)
