"""Entries that decode, with odd content, in a live replica that acts on them and reports them."""

from tests.fuzz.mesh import start_mesh
from tests.fuzz.mutation import mutate_msgpack, until_valid
from tests.fuzz.registry import target
from tests.fuzz.samples import ENTRIES

from actonce.server.http.api import HttpApi
from actonce.sim.cluster import simulate
from actonce_crdt import Document, EntryInvalid, decode, encode
from actonce_transports import HttpRequest

REPORTS = ("/status", "/metrics", "/tasks", "/dead", "/posts", "/doubts", "/memory", "/roster", "/control", "/report")
REPORTS += ("/quota", "/upgrade", "/tokens", "/conversations", "/schedules")


class Peer:
    """Writes a log of its own into the document of a replica."""

    @classmethod
    async def start(cls):
        peer = cls()
        peer.lab = await start_mesh("a")
        peer.document = Document("z", 1)
        peer.api = HttpApi(peer.lab.engine("a"))
        return peer

    async def read(self, path):
        await self.api(HttpRequest("GET", path, {}, {"host": "127.0.0.1"}, b"", True))


def seeds():
    """The samples, and entries about the tasks that the replica has."""
    ledger = simulate(lambda: start_mesh("a")).engine("a").ledger
    known = [record for task in ("chat/open", "echo/1") for record in ledger.view_of(task).history(task)]
    return [encode(entry) for entry in (*ENTRIES, *known, *known)]


@target(
    seeds=seeds,
    mutate=until_valid(mutate_msgpack, decode, EntryInvalid),
    refusals=(EntryInvalid,),
    fixture=Peer.start,
    share=10,
)
async def live_entry(peer, data):
    change = peer.document.append([data])
    peer.lab.engine("a").ledger.integrate(change.update)
    await peer.lab.lapse(0.01)
    await peer.read(REPORTS[peer.document.entry_count % len(REPORTS)])
    await peer.read(f"/explain/{decode(data).key}")
    await peer.read(f"/result/{decode(data).key}")
