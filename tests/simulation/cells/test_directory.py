"""A deployment claims and signs its directory, and no other deployment's layout stops it or moves its slots."""

import anyio
import pytest
from msgspec import json, structs
from tests.simulation.cells.chatting import MOVING, STAYING, Chats
from tests.simulation.cells.deployment import SECRET, SimCell

from actonce.core.errors import ConfigError
from actonce.features.cells import following, split
from actonce.features.cells.directory import Directory
from actonce.sim.cluster import simulate

KEY = "layout.kevin"
OTHER = b"the secret of another deployment"
ADA = MOVING[0]


def beside(production, secret):
    staging = Chats(seed=2)
    staging.nats, staging.secrets = production.nats, (secret,)
    return staging


def trouble(chats, name="a"):
    return chats.engine(name).cell.directory_trouble


def overwrite(chats, value):
    chats.nats.put(KEY, value, chats.nats.get(KEY).revision)


async def serves(chats):
    await chats.say(ADA)
    await chats.say(STAYING[0])
    await chats.check()


@pytest.mark.parametrize("is_split", [False, True])
def test_a_mesh_with_another_secret_is_refused_at_its_first_start(is_split):
    async def scenario():
        production = await Chats().begin("a", "d")
        if is_split:
            await production.split()
        await anyio.sleep(3)
        before = production.nats.get(KEY)
        staging = beside(production, OTHER)
        mesh = SimCell(staging, "home", "s")
        mesh.launch()
        await anyio.sleep(3)
        (failure,) = staging.failures
        assert "signed with another secret" in failure
        assert "a bucket of its own" in failure
        assert mesh.engine("s").membership.settled is None
        assert production.nats.get(KEY) == before
        await serves(production)

    simulate(scenario)


def test_a_mesh_with_the_same_secret_cannot_split_in_a_claimed_directory():
    async def scenario():
        production = await Chats().begin("a", "d")
        await anyio.sleep(2)
        staging = await beside(production, SECRET).begin("s", "t")
        with pytest.raises(ConfigError, match="another mesh has claimed it"):
            await staging.split()
        await anyio.sleep(2)
        assert "another mesh has claimed it" in trouble(staging, "s")
        staging.two.kill("t")
        await production.split()
        await serves(production)
        await serves(staging)
        assert trouble(production) == ""

    simulate(scenario)


@pytest.mark.parametrize("is_split", [False, True])
def test_a_running_mesh_serves_and_restarts_beside_a_directory_that_another_has_taken(is_split):
    async def scenario():
        production = await Chats().begin("a", "d")
        if is_split:
            await production.split()
        await serves(production)
        production.nats.unreachable |= {"a", "d"}
        production.nats.registers.clear()
        staging = await beside(production, OTHER).begin("s", "t")
        await staging.split()
        production.nats.unreachable.clear()
        production.home.restart("a")
        await anyio.sleep(5)
        await serves(production)
        assert "belongs to another deployment" in trouble(production)
        assert trouble(staging, "s") == ""
        with pytest.raises(ConfigError, match="another secret"):
            await production.split()

    simulate(scenario)


@pytest.mark.parametrize("signatures", ["kept", "dropped"])
def test_an_edited_layout_moves_no_slot(signatures):
    async def scenario():
        chats = await Chats().begin("a", "d")
        layout = await chats.split()
        await serves(chats)
        fields = json.decode(chats.nats.get(KEY).value) | {"epoch": layout.epoch + 1, "owners": ["home"] * 256}
        overwrite(chats, json.encode(fields | ({"signatures": []} if signatures == "dropped" else {})))
        await anyio.sleep(3)
        assert "signed" in trouble(chats, "d")
        await serves(chats)
        chats.check_disks()

    simulate(scenario)


@pytest.mark.parametrize("is_split", [False, True])
@pytest.mark.parametrize("steps", [[(SECRET, OTHER), (OTHER,)], [(OTHER,)]], ids=["listed", "at once"])
def test_the_secret_can_be_changed(steps, is_split):
    async def scenario():
        chats = await Chats().begin("a", "d")
        await chats.add("three", "g")
        if is_split:
            await chats.split()
        await anyio.sleep(2)
        for chats.secrets in steps:
            await anyio.sleep(3)
        revision = chats.nats.revision
        await anyio.sleep(3)
        assert chats.nats.revision == revision
        assert [trouble(chats, name) for name in "adg"] == [""] * 3
        await chats.split("home", "three")
        await serves(chats)

    simulate(scenario)


def write_as_release_0_4_0(patch):
    """It signs no layout, and lists no cell as one that signs."""
    plan = split._plan
    patch.setattr(split, "_plan", lambda *given, **named: structs.replace(plan(*given, **named), signing=frozenset()))
    patch.setattr(following, "_corrected", lambda *_, **__: None)
    patch.setattr(Directory, "_sign", lambda self, fields: frozenset())


def test_the_unsigned_layout_of_release_0_4_0_is_adopted_and_then_signed(monkeypatch):
    async def scenario():
        with monkeypatch.context() as patch:
            write_as_release_0_4_0(patch)
            chats = await Chats().begin("a", "d")
            layout = await chats.split()
            for name in "ad":
                await chats.mesh_of(name).leave(name)
        assert not layout.signing
        unread = structs.replace(layout, revision=9, cells=layout.cells | {"two": {"d": "d:1", "e": "e:1"}})
        overwrite(chats, json.encode(unread))
        for name in "ad":
            chats.mesh_of(name).start(name)
        await anyio.sleep(5)
        assert "e" in chats.engine("a").ledger.slots.layout.cells["two"]
        directory = chats.directory("test")
        assert (await directory.read()).signing == {"home", "two"}
        assert directory.is_signed
        await serves(chats)

    simulate(scenario)
