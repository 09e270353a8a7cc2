"""Two cells of `actonce run` processes, a NATS server, and the command that splits them."""

import asyncio
import os
import sys
from contextlib import aclosing
from pathlib import Path

from tests.nats_cluster import NatsCluster
from tests.processes import WAIT_S

from actonce.core.http_protocol import http_token
from actonce.features.cells.directory import Directory
from actonce.lab.mesh import ACTONCE, ISOLATED, Mesh, Replica
from actonce.lab.processes import Child, Network, Rig, free_port
from actonce.locks.directory import open_directory

HERE = Path(__file__).parent
SECRET = "a-secret-that-both-cells-of-the-deployment-share"


class Cell(Mesh):
    def make_replica(self, name, environment):
        headers = [("Authorization", f"Bearer {http_token(SECRET.encode())}")]
        return Replica(name, self.network.addresses[name], self.folder, environment, headers)

    def bootstrap_again(self):
        """Have the first replica's next start name `--new`, as it must after the import of a backup."""
        self._is_bootstrapped = False

    @property
    def addresses(self):
        return ",".join(self.network.addresses.values())


class Cells(Rig):
    """`home` and `two` have a letter for each replica."""

    def __init__(self, folder, *, home, two, guard):
        super().__init__(folder)
        (folder / "secret").touch(0o600)
        (folder / "secret").write_text(SECRET)
        (folder / "posts").touch()
        self._secret = f"--secret-file={folder / 'secret'}"
        self.nats = NatsCluster(folder, jetstream=True)
        self.home, self.two = self._cell("home", home, guard), self._cell("two", two, guard)
        self.replicas = {one.name: one for one in (*self.home.replicas, *self.two.replicas)}
        self.command = Child("the split", folder / "split.log", os.environ | ISOLATED)
        self.children += [*self.home.children, *self.two.children, self.command]

    def _cell(self, cell, names, guard):
        options = [f"--cell={cell}", f"--directory={self.nats.url('cells')}", self._secret]
        options += ["--preset=wan"]  # on a busy machine, a stall must not pass for a partition
        options += [f"--roster={','.join(names)}"] if guard == "majority" else []
        network = Network({name: f"127.0.0.1:{free_port()}" for name in names})
        environment = {"CHAT_FOLDER": str(self.folder), "CHAT_GUARD": guard}
        return Cell(self.folder, network, f"{HERE / 'agent.py'}:agent", environment, options)

    async def launch(self):
        self.stack.enter_context(self.nats)
        for replica in self.replicas.values():
            self.stack.callback(replica.wire.close)
        await self.start_replicas()

    async def until(self, what, condition):
        return await super().until(what, condition, WAIT_S, interval_s=0.1)

    async def start_replicas(self):
        """Start those that are down, and wait until both meshes are whole."""
        for cell in (self.home, self.two):
            for replica in cell.replicas:
                if not replica.child.is_running:
                    cell.start(replica)
        for cell in (self.home, self.two):
            await cell.until_whole(WAIT_S)

    def kill(self, *victims):
        """Each is "command", "nats" or the name of a replica."""
        self.check()
        others = {"command": self.command, "nats": self.nats}
        for name in victims:
            (others.get(name) or self.replicas[name].child).kill()

    def resume_split(self, step):
        """Let the command run on to this step. It is started if it does not run."""
        for earlier in self.folder.glob("stop-at-*"):
            earlier.unlink()
        (self.folder / f"stop-at-{step}").touch()
        if not self.command.is_running:
            options = [f"--at={self.home.addresses}", f"--to={self.two.addresses}", "--max-pause=30s", self._secret]
            self.command.start([sys.executable, HERE / "stepping.py", "cells", "split", *options], cwd=self.folder)

    async def split_until(self, step):
        self.resume_split(step)
        await self.until(f"the step {step}", lambda: not (self.folder / f"stop-at-{step}").exists())

    async def finish_split(self):
        self.resume_split("none")
        assert await asyncio.to_thread(self.command.wait, WAIT_S) == 0, self.command.tail()

    async def cli(self, *arguments):
        child = Child("actonce", self.folder / "cli.log", os.environ | ISOLATED)
        child.start([*ACTONCE, *arguments], cwd=self.folder)
        assert await asyncio.to_thread(child.wait, WAIT_S) == 0, child.tail()

    async def directory(self):
        async with aclosing(open_directory(self.nats.url("cells"))) as service:
            return await Directory(service, "kevin").read()

    def holders(self, text):
        """The replicas that have this text in any file."""
        return [name for name, one in self.replicas.items() if any(_has(path, text) for path in one.data.rglob("*"))]


def _has(path, text):
    try:
        return text.encode() in path.read_bytes()
    except FileNotFoundError, IsADirectoryError:
        return False
