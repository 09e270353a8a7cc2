"""The guide's three machines and its relay. Each machine has its own network, process table and folder."""

import asyncio
import os
import shutil
import signal
import subprocess

from tests.lab.machines.guide import CAN_LOSE_ONE, CODE, NAMES, command
from tests.lab.wire import Wire

from actonce.lab.demo.feed import Feed
from actonce.lab.processes import Child, Rig

HOSTS = ("relay", *NAMES)
"""In the order of their places on the wire."""
UNSHARE = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
WAIT_S = 300
RELAY_PORT = 7430
RELAY_DELAY_MS = 200
ETHERNET_BYTES, IPV4, TCP, SYN, ACK = 14, b"\x08\x00", 6, 0x02, 0x10


def opens_connection(frame):
    packet = frame[ETHERNET_BYTES:]
    if frame[12:ETHERNET_BYTES] != IPV4 or packet[9] != TCP:
        return False
    segment = packet[4 * (packet[0] & 0x0F) :]
    return segment[13] & (SYN | ACK) == SYN


class HomeWire(Wire):
    """A wire on which nobody can dial the laptop."""

    def __init__(self, nodes):
        super().__init__(nodes, seed=1)
        self.replying = {name: asyncio.Event() for name in NAMES}
        """Set when a reply of that machine is on its way to the relay."""

    def _carry(self, source, target, frame):
        if HOSTS[target] == "laptop" and opens_connection(frame):
            return
        if HOSTS[target] == "relay" and b"You said" in frame:
            self.replying[HOSTS[source]].set()
        super()._carry(source, target, frame)


class Stage(Rig):
    """`async with Stage(...) as stage`: the relay runs, and the machines are installed but not started."""

    def __init__(self, folder, nodes, python):
        super().__init__(folder)
        self.wire = HomeWire(nodes)
        self.relay = Feed(host=nodes[0].address, port=RELAY_PORT, delay_ms=RELAY_DELAY_MS)
        self._nodes = dict(zip(HOSTS, nodes, strict=True))
        self._environment = {"PATH": os.pathsep.join([str(python.parent), os.environ["PATH"]]), "HOME": str(folder)}
        self._machines = {
            name: Child(name, folder / f"{name}.log", self._environment, self._nodes[name].enter) for name in NAMES
        }
        self.children += self._machines.values()
        self._write_files()

    def _write_files(self):
        hosts = "".join(f"{node.address} {name}.example\n" for name, node in self._nodes.items())
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
        subprocess.run(["sh", "-c", command("openssl")], cwd=self.folder, check=True)
        for name in NAMES:
            self._install(name)

    def _install(self, name):
        (self.folder / name).mkdir()
        shutil.copy(self.folder / "agent.secret", self.folder / name)
        if name != "witness":
            (self.folder / name / "bot.py").write_text(CODE)

    async def launch(self):
        self.wire.start()
        self.stack.callback(self.wire.stop)
        await self.stack.enter_async_context(self.relay)

    def start(self, *names):
        for name in names:
            line = f"mount --bind ../hosts /etc/hosts && exec {command(f'--name {name}')}"  # in its own mount namespace
            self._machines[name].start([*UNSHARE, "sh", "-c", line], cwd=self.folder / name)

    async def run(self, name, line):
        """Run a command on a machine, and return its standard output."""
        options = {"cwd": self.folder / name, "env": self._environment, "preexec_fn": self._nodes[name].enter}
        process = await asyncio.create_subprocess_shell(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)
        output, _ = await process.communicate()
        return output.decode()

    async def until_all_vote(self):
        async def all_vote():
            return CAN_LOSE_ONE in await self.run("laptop", command("actonce status"))

        await self.until("three voters", all_vote, WAIT_S, interval_s=5)

    def cut(self, name, others=HOSTS):
        self.wire.partition([HOSTS.index(name)], [HOSTS.index(other) for other in others])

    def power_off(self, name):
        """End a machine without a word to its peers. It stays unreachable until the wire is healed."""
        self.cut(name)
        self._machines[name].close()

    def replace_disk(self, name):
        shutil.rmtree(self.folder / name)
        self._install(name)

    async def close_lid(self):
        os.killpg(self._machines["laptop"].pid, signal.SIGSTOP)
        await asyncio.sleep(1)  # What its kernel has taken still leaves: see the guide's limits.
        self.cut("laptop")

    def open_lid(self):
        self.wire.heal()
        os.killpg(self._machines["laptop"].pid, signal.SIGCONT)
