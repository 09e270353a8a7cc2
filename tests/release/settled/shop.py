"""Replicas of `agent.py` on a network that can be cut, and the service that they call."""

from contextlib import contextmanager
from pathlib import Path

from anyio.from_thread import start_blocking_portal
from tests.release.program import CURRENT
from tests.release.rig import NAMES, Rig
from tests.scripted_server import ScriptedServer, json_response

from actonce.lab.processes import Network


class Service(ScriptedServer):
    """Keeps every action, duplicates too. An action is answered with "processing", and its lookup with "succeeded"."""

    def __init__(self):
        super().__init__(self._respond, concurrent=True)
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

    def _respond(self, received):
        request = received.json()
        if received.path == "/find":
            return json_response("succeeded" if self.has_done(request["key"]) else None)
        self.requests.append(request)
        status = self.behaviors.get(request["verb"], self.act)(request)
        return json_response("processing", status)


class Shop(Rig):
    def __init__(self, folder, service, portal):
        super().__init__(fixtures=Path(__file__).parent, folder=folder)
        self.service = service
        self.network = Network({name: self.address(name) for name in NAMES}, cuttable=NAMES)
        self.variables["KIT_SERVICE"] = service.url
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
    with Service() as service, start_blocking_portal() as portal:
        shop = Shop(folder, service, portal)
        with portal.wrap_async_context_manager(shop.network), shop:
            yield shop
