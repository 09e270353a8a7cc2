"""A rig that is used as the guide says: its replicas share a secret, and a client and the CLI know them all."""

import json

from tests.release.program import CURRENT
from tests.release.rig import NAMES, RELEASE_0_9, WAIT_S, Rig

from actonce import SyncClient

SECRET = "the secret of a test, which guards nothing at all"
AGENTS = {
    "recommended": 'Agent("x", guard="majority", replay="exact", on_doubt="pause")',
    "plain": 'Agent("x")',
}
"""The programs of 0.9.0 declare the plain agent, which meets whatever the defaults are."""


class ClientRig(Rig):
    """Replicas of a program in `release-0.9.0/`, with one of `AGENTS` as its declaration."""

    target = "bot.py:agent"

    def __init__(self, *, file, agent, folder, names=NAMES):
        source = (RELEASE_0_9 / file).read_text()
        self._code = source.replace(f"agent = {AGENTS['plain']}", f"agent = {AGENTS[agent]}")
        super().__init__(fixtures=RELEASE_0_9, folder=folder)
        self.names = names
        self.at = ",".join(map(self.address, names))
        self.variables |= {"ACTONCE_AT": self.at, "ACTONCE_SECRET_FILE": "secret"}
        (folder / "secret").touch(0o600)
        (folder / "secret").write_text(SECRET)
        (folder / "calls").touch()
        self.client = SyncClient(self.at, secret=SECRET, timeout_s=WAIT_S)

    def __exit__(self, *error):
        self.client.close()
        super().__exit__(*error)

    def copy_program(self):
        (self.folder / "bot.py").write_text(self._code)

    def start_ready(self, names, *flags, program=CURRENT):
        """With this preset, a stall of a busy machine does not pass for a partition."""
        is_alone = "--new" in flags or len(self.names) == 1
        joining = [] if is_alone else [f"--join={self.at}"]  # to bootstrap, a replica must find itself there
        for name in names:
            self.start(name, "--preset=wan", *joining, *flags, program=program)
        self.wait_for_route("/readyz")

    def ask(self, *arguments, program=CURRENT):
        """Run a command, and return its answer."""
        return json.loads(self.cli(*arguments, "--json", program=program))

    def all_doubts(self):
        """The side effects that are in doubt, or that were skipped."""
        return self.ask("doubts", "list") + self.ask("doubts", "list", "--skipped")

    def calls(self):
        """One line for each call that the program has made to the outside world, even if it was a repeat."""
        return (self.folder / "calls").read_text().splitlines()
