"""A scripted Matrix homeserver, and a sink that posts to it."""

import asyncio
from contextlib import aclosing, asynccontextmanager

from tests.agents import new_agent
from tests.runtime.channels.scripted import http, scripted

from actonce.matrix import Matrix

ROOM, ME, ALICE, STRANGER = "!room:here", "@bot:here", "@alice:here", "@stranger:there"
TOKEN = "syt_secret"
DATE = "Date: Sat, 21 Nov 2026 10:00:00 GMT"
PHOTO = "/_matrix/client/v1/media/download/here/photo"
FILE_POST = {"chat": ROOM, "file": {"name": "a.png", "content": b"png"}}


class Server:
    """Reports the invitations in a sync without a position, and the events in the next."""

    def __init__(self, *events, invites=None):
        self.syncs = {
            None: {"next_batch": "s0", "rooms": {"invite": invites}},
            "s0": {"next_batch": "s1", "rooms": {"join": {ROOM: {"timeline": {"events": events}}}}},
        }
        self.sent = asyncio.Queue()
        self.typing = asyncio.Queue()
        self.joined = []
        self.uploads = []
        self.state = {}

    def __call__(self, asked):
        if asked.headers.get("authorization") != f"Bearer {TOKEN}":
            return http(401, {})
        match asked.path.split("/")[1:]:
            case ["account", "whoami"]:
                return http(200, {"user_id": ME})
            case ["sync"]:
                batch = self.syncs.get(asked.query.get("since"))
                return batch and http(200, batch, DATE)
            case ["rooms", room, "state", kind] if (room, kind) in self.state:
                return http(200, self.state[room, kind])
            case ["rooms", room, "send", *_] if (room, "m.room.tombstone") in self.state:
                return http(403, {"errcode": "M_FORBIDDEN"})
            case ["rooms", _, "send", *_]:
                self.sent.put_nowait(asked.body)
                return http(200, {"event_id": "$sent"})
            case ["_matrix", "media", "v3", "upload"]:
                self.uploads.append(asked.body)
                return http(200, {"content_uri": "mxc://here/new"})
            case ["rooms", _, "typing", user] if user == ME:
                self.typing.put_nowait(asked.body["typing"])
            case ["rooms", room, "join"] | ["join", room]:
                self.joined.append(room)
            case _:
                return http(200, b"pixels") if asked.path == PHOTO else http(404, {})
        return http(200, {})

    async def texts(self, count):
        return [(await self.sent.get())["body"] for _ in range(count)]


@asynccontextmanager
async def sink_at(answer, **options):
    async with (
        scripted(answer) as at,
        aclosing(Matrix(new_agent("bot"), at.url, TOKEN, **options).sink) as sink,
    ):
        yield sink
