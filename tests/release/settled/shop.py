"""Replicas of `agent.py` on a network that can be cut, and the service that they call."""

import json
import threading
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from anyio.from_thread import start_blocking_portal
from tests.release.program import CURRENT
from tests.release.rig import NAMES, Rig

from actonce.lab.processes import Network


class Service(ThreadingHTTPServer):
    """Keeps every action, duplicates too. An action is answered with "processing", and its lookup with "succeeded"."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests = []
        self.actions = []
        self.behaviors = {}
        """By verb, a function that takes the place of `act`."""

    def act(self, request):
        """Carry out a request, and return the status of the response."""
        self.actions.append(request)
        return 200

    def has_done(self, key):
        return any(action["key"] == key for action in self.actions)

    def was_asked(self, subject):
        return any(request["subject"] == subject for request in self.requests)

    def saw(self, subject):
        return [action["verb"] for action in self.actions if action["subject"] == subject]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        service = self.server
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/find":
            status, answer = 200, "succeeded" if service.has_done(request["key"]) else None
        else:
            service.requests.append(request)
            status, answer = service.behaviors.get(request["verb"], service.act)(request), "processing"
        with suppress(OSError):  # the caller may have been cancelled
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_):
        """Print nothing."""


class Shop(Rig):
    def __init__(self, folder, service, portal):
        super().__init__(fixtures=Path(__file__).parent, folder=folder)
        self.service = service
        self.network = Network({name: self.address(name) for name in NAMES}, cuttable=NAMES)
        self.variables["KIT_SERVICE"] = f"http://127.0.0.1:{service.server_port}"
        self._portal = portal

    def form(self, program=CURRENT, *, has_witness=False):
        """Start three voters. The witness is c."""
        self.start_member("a", "--new", program=program)
        self.start_member("b", program=program)
        if has_witness:
            options = ["--name=c", "--data=c", f"--listen={self.address('c')}", "--advertise=", *self._joins("c")]
            self.spawn("c", [*program.command, "witness", "shop", *options], program.environment())
        else:
            self.start_member("c", program=program)
        self.until_whole()

    def start_member(self, name, *flags, program=CURRENT):
        self.start(name, *flags, *self._joins(name), program=program, KIT_NAME=name)

    def _joins(self, name):
        return [f"--join={address}" for address in self.network.joins(name)]

    def until_whole(self):
        def is_whole(name):
            members = self.get(name, "/status")["view"]["members"]
            return len(members) == len(self.get(name, "/roster")["voters"]) == 3 and self.get(name, "/readyz")

        self.wait_for_route("/readyz")
        self.until("three voters", lambda: all(map(is_whole, NAMES)))

    def cut_off(self, name):
        self._portal.call(self.network.cut, [name])

    def heal(self):
        self._portal.call(self.network.heal)
        self.until_whole()
        self.wait_for_equal_digests()


@contextmanager
def open_shop(folder):
    with Service() as service, start_blocking_portal() as portal, ExitStack() as stack:
        threading.Thread(target=service.serve_forever).start()
        stack.callback(service.shutdown)
        shop = Shop(folder, service, portal)
        with portal.wrap_async_context_manager(shop.network), shop:
            yield shop
