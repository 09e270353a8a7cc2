"""Every command that `status` advises works: each test causes a warning, and runs the command that it quotes.

The real command line talks to the HTTP API of a simulated replica. Virtual time passes only inside `Operator.do`.
"""

import ast
import asyncio
import json
import re
import shlex
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

import anyio
import click
import pytest
from click.testing import CliRunner
from tests.simulation.roster.replacing import LIMIT, Fleet

from actonce.cli.client import Client, Refused
from actonce.cli.main import commands
from actonce.client.exchange import Answer
from actonce.core.errors import SinkUnknown
from actonce.facade import status as status_package
from actonce.facade.commands import Commands
from actonce.server.http.api import HttpApi
from actonce.sim.loop import VirtualLoop
from actonce.tasks.control_state import Target
from actonce_crdt import VERSION, Floor, Task, pack_value
from actonce_transports import HttpRequest

QUOTED = re.compile(r"`(actonce [^`]*)`")


class LosingSink:
    """Loses the answer to its first request, and has no lookup."""

    dedupe_window_s = 0.0
    publish_timeout_s = 0.1
    can_lookup = False

    def __init__(self, feed, world):
        self._has_lost = False

    async def publish(self, body, key, fence, gate):
        gate()
        if not self._has_lost:
            self._has_lost = True
            raise SinkUnknown("the answer was lost")

    async def lookup(self, key):
        raise SinkUnknown("there is no lookup")

    async def aclose(self):
        pass


class Operator:
    """Reads the status of replica a, and types what it says."""

    def __init__(self, runner):
        self._runner = runner
        self.fleet = None

    def do(self, awaitable):
        return self._runner.run(awaitable)

    def call(self, function, *args, **options):
        async def in_loop():
            return function(*args, **options)

        return self.do(in_loop())

    def form(self, names="abc", **options):
        self.fleet = self.call(Fleet, **options)
        self.do(self.fleet.form(names))
        self.wait(lambda: self.fleet.voters() == list(self.fleet.roster) or not self.fleet.roster)
        self.do(anyio.sleep(1.0))
        return self.fleet

    def wait(self, condition):
        self.do(self.fleet.sure(condition))

    def lose_disk(self, name):
        self.call(self.fleet.kill, name)
        self.fleet.wipe(name)
        self.do(anyio.sleep(2.0))
        self.call(self.fleet.start, name)
        self.wait(lambda: self.fleet.engine(name).me in self.fleet.engine("a").membership.view.members)

    def send(self, request):
        headers = {"host": "127.0.0.1", "content-type": request.content_type}
        path = unquote(request.path)
        asked = HttpRequest(request.method, path, request.query, headers, request.body, loopback=True)
        response = self.do(HttpApi(self.fleet.engine("a"))(asked))
        value = json.loads(response.body)
        if response.status >= 400 and response.status not in request.allowed:
            raise Refused(value["error"], response.status, value)
        return Answer(address=None, status=response.status, headers=response.headers, value=value)

    def type(self, line, *, answer="y\n"):
        return CliRunner().invoke(commands, shlex.split(line)[1:], input=answer, catch_exceptions=False)

    def warnings(self, fact):
        return [text for text in self.fleet.warnings("a") if fact in text]

    def advice(self, fact):
        """The commands in the warning about this fact, once there are any."""
        self.wait(lambda: any(map(QUOTED.search, self.warnings(fact))))
        self.do(anyio.sleep(1.0))  # nobody types faster
        warnings = json.loads(self.type("actonce status --json").stdout)["degraded"]
        return QUOTED.findall(next(text for text in warnings if fact in text))

    def follow(self, fact, lines=None):
        """Run the advised commands. They succeed, and the warning ends."""
        for line in lines or self.advice(fact):
            result = self.type(line)
            assert result.exit_code == 0, (line, result.output)
        self.wait(lambda: not self.warnings(fact))

    def write(self, make):
        ledger = self.fleet.engine("a").ledger
        self.call(lambda: ledger.write(make(ledger.stamp())))

    def pays(self):
        self.call(self.fleet.pay, "a")
        self.do(self.fleet.paid_once())


@pytest.fixture
def operator(monkeypatch):
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        operator = Operator(runner)
        monkeypatch.setattr(Client, "send", lambda self, request, **_: operator.send(request))
        monkeypatch.setattr("actonce.cli.healthcheck.probe", lambda *_: None)
        yield operator


@pytest.mark.parametrize("disk", ["replaced", "gone"])
def test_two_replicas_and_one_disk_lost(operator, disk):
    fleet = operator.form("ab", roster="ab", reclaim=None)
    if disk == "replaced":
        operator.lose_disk("b")
    else:
        operator.call(fleet.kill, "b")
    ways_on = ["actonce roster recover", "actonce witness"]
    assert operator.advice("`actonce roster recover`") == ways_on
    assert [QUOTED.findall(text) for text in operator.warnings("actonce ")] == [ways_on]
    assert operator.type("actonce healthcheck").exit_code == 1
    for answer in ("n\n", ""):
        declined = operator.type("actonce roster recover", answer=answer)
        assert declined.exit_code == 1
        assert "gives up the votes of b" in declined.stderr
        assert "tasks can run twice" in declined.stderr
        assert "nothing was changed" in declined.stderr
    operator.follow("minority side", ways_on[:1])
    operator.follow("held by b, which is gone")
    operator.pays()
    assert fleet.voters() == fleet.running()
    assert fleet.permits() == LIMIT
    assert operator.type("actonce healthcheck").exit_code == 0
    assert "nothing to recover" in operator.type("actonce roster recover --yes").stderr


def test_a_mesh_without_a_roster_lacks_most_of_its_replicas(operator):
    fleet = operator.form(guard="available", reclaim=None)
    for _ in range(9):  # so that each has a log
        operator.pays()
    fleet.guard = "majority"
    for name in "bca":
        operator.do(fleet.leave(name))
    operator.call(fleet.start, "a")
    operator.wait(lambda: operator.warnings("no roster is known"))
    assert not fleet.is_ready("a")
    operator.follow("no roster is known")
    operator.wait(lambda: fleet.voters() == ["a"])
    operator.pays()


@pytest.mark.parametrize("options", [{"roster": "abc"}, {"autopilot": False}], ids=["roster", "no autopilot"])
def test_a_voter_lost_its_journal(operator, options):
    fleet = operator.form(**options)
    while len(fleet.voters()) < 3:
        operator.follow("only a votes", None if len(fleet.voters()) == 1 else ["actonce roster add c"])
    operator.lose_disk("c")
    operator.follow("c lost the journal")
    operator.wait(lambda: fleet.engine("c").electorate.votes)


def test_a_declared_voter_was_removed_and_another_is_gone(operator):
    fleet = operator.form("abcd", roster="abcd")
    assert operator.type("actonce roster remove c").exit_code == 0
    operator.follow("c is named by --roster but was removed")
    operator.wait(lambda: fleet.engine("a").electorate.is_stable)
    operator.call(fleet.kill, "d")
    operator.follow("voter d is gone")


def test_permits_of_a_replica_that_may_only_be_cut_off(operator):
    fleet = operator.form(guard="available", reclaim=None)
    operator.call(fleet.pause, "c")
    [line] = operator.advice("held by c, which is gone")
    declined = operator.type(line, answer="n\n")
    assert declined.exit_code == 1
    assert "c may only be cut off" in declined.stderr
    assert "took back 20 permits" in operator.type(f"{line} --yes", answer="").stdout
    assert not operator.warnings("held by c")


@pytest.mark.parametrize(("is_terminal", "reclaim"), [(True, 3600), (False, 3600), (True, None)])
def test_retire_tells_a_person_why_status_still_warns_of_leased_permits(operator, monkeypatch, is_terminal, reclaim):
    monkeypatch.setattr("actonce.cli.retire.on_terminal", lambda: is_terminal)
    operator.form(reclaim=reclaim)
    operator.lose_disk("c")
    operator.wait(lambda: operator.fleet.engine("c").electorate.votes)
    output = operator.type("actonce retire c --yes").stdout
    is_leased = reclaim is not None
    assert ("permits return when their lease ends" in output) is is_leased
    assert bool(operator.warnings("held by c, which is gone")) is is_leased
    assert ("`actonce status` warns that they are held by c, which is gone" in output) is (is_leased and is_terminal)


def test_the_founder_is_lost_when_a_limit_is_raised(operator, monkeypatch):
    fleet = operator.form("ba", guard="available", reclaim=None)
    operator.do(fleet.leave("b"))
    operator.call(fleet.kill, "a")
    monkeypatch.setattr("tests.simulation.roster.replacing.LIMIT", 2 * LIMIT)
    operator.call(fleet.start, "a")
    operator.follow("The new limit is not fully in effect")
    assert fleet.permits() == 2 * LIMIT


def test_a_lost_replica_holds_the_mesh_version_back(operator):
    fleet = operator.fleet = operator.call(Fleet, guard="available", reclaim=None)
    for name in "abc":
        operator.call(fleet.add, name)
    operator.wait(lambda: fleet.permits("c") > 0)
    for name in "abc":
        operator.call(fleet.kill, name)
    fleet.settings = replace(fleet.settings, start_alone_after_s=2.0)
    fleet.nodes["a"].version = VERSION + 1
    operator.call(fleet.start, "a")
    operator.follow(f"the mesh is still at version {VERSION}")
    operator.follow("held by b")
    operator.follow("held by c")
    assert fleet.permits() == LIMIT


@pytest.mark.parametrize("target", [Target(), Target(kind="pay"), Target(replica="a")], ids=str)
def test_a_control_command_is_in_force(operator, target):
    fleet = operator.form("a")
    control = Commands(fleet.engine("a")).control
    operator.call(control, lambda reply: None, target=target, mode="pause", reason="")
    operator.follow("is paused")


@pytest.mark.parametrize("choice", [0, 1], ids=["retry", "drop"])
def test_a_task_arrived_late(operator, choice):
    operator.form("a")
    operator.write(lambda stamp: Floor("floor", stamp, "a", "a/journal-a", 1, stamp - 1, (), b""))
    operator.write(lambda stamp: Task("pay/it's late", 1, "a", "pay", pack_value(1)))
    fact = "arrived after their outcomes may have been forgotten"
    operator.follow(fact, [operator.advice(fact)[choice]])


@pytest.mark.parametrize(("settled", "fact"), [("open", "is in doubt"), ("skipped", "skipped in doubt")])
@pytest.mark.parametrize("answer", ["--posted", "--resend", "--skip"])
def test_an_effect_is_in_doubt(operator, settled, fact, answer):
    fleet = operator.fleet = operator.call(Fleet, guard="available", reclaim=None)
    fleet.on_doubt = "pause" if settled == "open" else "skip"
    fleet.sink = LosingSink
    operator.do(fleet.form("a"))
    operator.call(fleet.submit, "a", "pay", 1, "a key")
    *looks, resolve = operator.advice(fact)
    assert answer in operator.warnings(fact)[0]
    operator.follow(fact, [*looks, f"{resolve} {answer}"])


def quoted_in_source():
    for file in Path(status_package.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.JoinedStr):
                parts = (part.value if isinstance(part, ast.Constant) else "X" for part in node.values)
                yield from QUOTED.findall("".join(parts))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield from QUOTED.findall(node.value)


def test_every_command_that_is_mentioned_exists_with_its_options():
    """This includes those that only show something, and those that work on the folder of a stopped replica."""
    lines = set(quoted_in_source())
    assert "actonce journal import --renew" in lines
    for line in lines:
        command = commands
        words = line.split()[1:]
        while isinstance(command, click.Group) and words and not words[0].startswith("-"):
            command = command.get_command(click.Context(command), words.pop(0))
            assert command is not None, line
        options = {option for parameter in command.params for option in parameter.opts}
        assert {word for word in words if word.startswith("--")} <= options, line
