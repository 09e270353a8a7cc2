"""The project of `actonce init --web` as Compose would run it, with each replica in a network namespace of its own."""

import asyncio
import contextlib
import json
import os
import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.deploy.image import instructions
from tests.deploy.origins import bare_environment, run
from tests.deploy.script import run_deploy
from tests.deploy.stack import REPLICAS, Stack
from tests.lab.wire import Wire
from tests.processes import WAIT_S
from tests.release.program import CURRENT

STOP_GRACE_S = 60


def write_project(project, program=CURRENT):
    """Also builds its page, with the packages on NODE_PATH."""
    run(*program.command, "init", "--web", project, cwd=project.parent, environment=program.environment())
    modules = project / "web" / "node_modules"
    modules.mkdir()
    for package in Path(os.environ["NODE_PATH"]).iterdir():
        (modules / package.name).symlink_to(package)
    run(modules / ".bin" / "vite", "build", cwd=project / "web")


class Image:
    """A copy of the project's code and page. It runs on our Python, since the namespaces reach no package index."""

    def __init__(self, project, folder, program=CURRENT):
        self.workdir = folder
        for part in ("app", "web/dist"):
            shutil.copytree(project / part, folder / part)
        if (project / "shop.py").exists():
            shutil.copy(project / "shop.py", folder)
        steps = instructions(project)
        self.variables = dict(rest.split("=", 1) for word, rest in steps if word == "ENV")
        (self.command,) = (json.loads(rest) for word, rest in steps if word == "CMD")
        self._sources = program.environment()["PYTHONPATH"]

    def environment(self):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        return bare_environment() | {"PATH": path, "PYTHONPATH": self._sources, "no_proxy": "*"} | self.variables


class Engine:
    """Does what deploy.sh asks of Compose. Its health is the stalest possible: that of the script's start."""

    def __init__(self, stack, images, image):
        """`images` has the image that each service runs, and `image` is the one that a build gives."""
        self._stack = stack
        self._images = images
        self._image = image
        self._health = {name: self._probe(name) for name in stack.apps}

    def build(self):
        pass

    def check(self, service, command):
        print(self._stack.run(service, self._image, *command), end="", flush=True)

    def health(self, service):
        return self._health[service]

    def up(self, services, *, recreate):
        services = services or self._stack.apps
        replaced = [name for name in services if recreate or not self._is_current(name)]
        for name in replaced:
            if self._stack.processes[name].is_running:
                self._stack.processes[name].stop(STOP_GRACE_S)
        for name in replaced:
            self._stack.start(name, self._image)
            self._images[name] = self._image
        for name in replaced:
            self._stack.until_healthy(name, self._image)
            self._health[name] = "healthy"
        assert all(self._health[name] == "healthy" for name in services), f"Compose would give up: {self._health}"

    def _is_current(self, name):
        return self._stack.processes[name].is_running and self._images[name] is self._image

    def _probe(self, name):
        if not self._stack.processes[name].is_running:
            return ""
        return "healthy" if self._stack.is_ready(name) else "unhealthy"


class Site(contextlib.AsyncExitStack):
    """Replica i is on node i + 1. Caddy, the backend and the shop are with us on node 0."""

    def __init__(self, project, image, folder, nodes, **variables):
        super().__init__()
        self.project = project
        self.image = image
        self.folder = folder
        self.wire = Wire(nodes, seed=0)
        hosts = dict(zip(REPLICAS, nodes[1:], strict=True)) | {"shop": nodes[0]}
        self.stack = Stack(project, folder, hosts, **variables)
        self._images = dict.fromkeys(self.stack.apps, image)
        self._starter = ThreadPoolExecutor(1)  # a process dies with the thread that started it

    async def __aenter__(self):
        self.enter_context(carrying(self.wire))
        self.enter_context(self._starter)
        self.callback(self._stop)
        try:
            await self._call(self.stack.up, self.image)
        except BaseException:
            await self.aclose()
            raise
        return self

    def node(self, replica):
        return REPLICAS.index(replica) + 1

    async def restart(self, name):
        await self._call(self.stack.start, name, self.image)
        await self.until_whole()

    async def until_whole(self):
        for name in self.stack.apps:
            await self._call(self.stack.processes[name].until, "readiness", partial(self.stack.is_ready, name), WAIT_S)

    async def deploy(self):
        """Run the project's deploy.sh, whose build gives `image`."""
        engine = await self._call(Engine, self.stack, self._images, self.image)
        assert await self._call(run_deploy, self.project, [], engine) == 0

    async def status(self, replica):
        """The output of `actonce status` in that replica's container."""
        command = ("actonce", "status", f"--at={self.stack.address(replica)}")
        return await self._call(self.stack.run, replica, self.image, *command)

    async def orders(self):
        return [receipt["body"] for receipt in await self._call(self.stack.orders, self.image)]

    def _call(self, function, *arguments):
        return asyncio.wrap_future(self._starter.submit(function, *arguments))

    def _stop(self):
        with contextlib.redirect_stdout(None):  # it prints the ends of the logs, which stay in the folder
            self.stack.close()


@contextlib.contextmanager
def carrying(wire):
    """Run the wire on a thread of its own, so that no wait of ours delays a frame."""
    loop = asyncio.new_event_loop()
    loop.call_soon(wire.start)
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
