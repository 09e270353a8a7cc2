"""Replicas that run different code say so, and go on working."""

from dataclasses import replace

from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.app import VERSION_VARIABLE
from actonce.facade.queries import Queries
from actonce.facade.status import reporting
from actonce.mesh.peer_metadata import PeerMetadata
from actonce_transports import ABOUT_BYTES_MAX


async def noop(ctx, payload): ...


def an_agent(kind="noop"):
    agent = new_agent("kevin")
    agent.task(kind)(noop)
    return agent


def warnings(lab):
    return [fact for engine in lab.live() for fact in reporting.degraded(engine) if "different code" in fact]


async def deploy(lab, name):
    lab.restart(name)
    await lab.sure(lab.is_formed)


def test_each_replica_names_who_runs_which_code_until_the_deploy_is_over(monkeypatch):
    async def scenario():
        lab = Lab(an_agent(), "abc")
        await lab.form()
        assert not warnings(lab)
        monkeypatch.setenv(VERSION_VARIABLE, "2")
        await deploy(lab, "b")
        old, new = (lab.engine(name).metadata.code["noop"] for name in "ab")
        assert [f"version {old} on a, c; version {new} on b." in fact for fact in warnings(lab)] == [True] * 3
        await lab.sure(lambda: all(Queries(engine).is_ready() for engine in lab.live()))
        await deploy(lab, "a")
        await deploy(lab, "c")
        assert not warnings(lab)

    run(scenario)


def test_replicas_that_share_no_kind_may_differ():
    async def scenario():
        agents = iter([an_agent("chat"), an_agent("render")])
        lab = Lab(lambda world, feed: next(agents), "ab")
        await lab.form()
        assert not warnings(lab)

    run(scenario)


def test_a_peer_that_does_not_tell_its_code_causes_no_warning(monkeypatch):
    async def scenario():
        lab = Lab(an_agent(), "ab")
        await lab.form()
        monkeypatch.setenv(VERSION_VARIABLE, "2")
        encode = PeerMetadata.encode
        monkeypatch.setattr(PeerMetadata, "encode", lambda self: encode(replace(self, code={})))
        await deploy(lab, "b")
        assert not any("different code" in fact for fact in reporting.degraded(lab.engine("a")))

    run(scenario)


def test_the_versions_are_left_out_if_the_handshake_has_no_room():
    async def scenario():
        plain = replace((await Lab(an_agent()).form()).metadata, code={}, kinds={"k" * 300: ""})
        kind = "k" * (300 + ABOUT_BYTES_MAX - len(plain.encode()))
        full = replace(plain, kinds={kind: ""})
        assert PeerMetadata.decode(replace(full, code={kind: "abc"}).encode()) == full

    run(scenario)
