"""Discord's HTTP API and gateway, version 10 (https://discord.com/developers/docs).

Every session hears every message. A resumed session gets what it missed, and a new one does not.
"""

import asyncio
import contextlib
import json
from dataclasses import dataclass, field

from aiohttp import web
from tests.runtime.channels.services.base import Posted, Service, length, uploaded

EPOCH_MS = 1_420_070_400_000
GUILD = "50"
GUILD_CHAT = "51"
BOT = {"id": "4242", "username": "bot", "discriminator": "0", "avatar": None, "bot": True}
ROLES = [{"id": "60", "name": "bot", "tags": {"bot_id": "4242"}}, {"id": "61", "name": "admins"}]


@dataclass
class Session:
    events: list = field(default_factory=list)
    woken: asyncio.Event = field(default_factory=asyncio.Event)
    socket: object = None

    def add(self, name, data):
        self.events.append({"op": 0, "t": name, "s": len(self.events) + 1, "d": data})
        self.woken.set()

    async def send_from(self, socket, sent):
        with contextlib.suppress(ConnectionError):
            while True:
                self.woken.clear()
                while sent < len(self.events):
                    await socket.send_json(self.events[sent])
                    sent += 1
                await self.woken.wait()


class Server(Service):
    token = "discord.secret.token"
    size_max = 2000
    user = "8"
    stranger = "9"

    def __init__(self):
        self.messages = []
        self.sessions = []
        self.starts_remaining = 1000
        self.limit_checks = 0
        self.limit_headers = {}
        self.nonces = {}
        self.threads = {}
        self.follow_ups = []
        self.may_read_history = True
        self._last_id = 0
        super().__init__()

    @property
    def options(self):
        return {"token": self.token, "api_url": f"{self.url}/api/v10", "allow": "anyone"}

    @property
    def sockets(self):
        return [session.socket for session in self.sessions if session.socket is not None]

    def routes(self):
        return [
            web.route("*", "/api/v10/{path:.*}", self._handle),
            web.get("/gateway", self._gateway),
            web.get("/attachments/{file}", self._download),
        ]

    def is_listening(self):
        return bool(self.sockets)

    def chat(self, number):
        return str(100 + number)

    def key(self, chat, message):
        return f"{chat}:{message}"

    def rate_limit(self, seconds):
        body = {"message": "You are being rate limited.", "retry_after": seconds, "global": False}
        return web.json_response(body, status=429)

    def say(self, chat, text, *, bot=False, user=None, **fields):
        async def add():
            return self._add(chat, text, BOT | {"id": user or self.user, "username": "ann", "bot": bot}, **fields)["id"]

        return self.call(add())

    def start_thread(self, thread, parent):
        times = {"archived": False, "auto_archive_duration": 60, "archive_timestamp": "2026-01-01T00:00:00+00:00"}
        details = {"name": "a", "owner_id": "8", "message_count": 0, "member_count": 1, "thread_metadata": times}
        self.threads[thread] = {"id": thread, "type": 11, "guild_id": GUILD, "parent_id": parent, **details}
        for session in self.sessions:
            self._loop.call_soon_threadsafe(session.add, "THREAD_CREATE", self.threads[thread])

    def blocked(self):
        return web.json_response({"message": "Cannot send messages to this user", "code": 50007}, status=403)

    def attach(self, chat, content, *, text="look", size=None, signature=1):
        file = self.store(content)
        url = f"{self.url}/attachments/{file}?hm={signature}"
        known = {"id": file, "filename": "photo.jpg", "content_type": "image/jpeg", "size": size or 1}
        return self.say(chat, text, attachments=[known | {"url": url, "proxy_url": url}])

    def press(self, post, label, *, user=None):
        click = str(next(self.clicks))
        interaction = {
            **{
                "id": click,
                "token": "t",
                "type": 3,
                "version": 1,
                "application_id": "4242",
                "attachment_size_limit": 1,
            },
            "user": BOT | {"id": user or self.user, "bot": False},
            "channel": {"id": post.chat, "type": 1},
            "message": next(one for one in self.messages if one["id"] == post.id),
            "data": {"custom_id": post.buttons[label], "component_type": 2},
        }

        async def deliver():
            self._loop.call_later(self.click_limit_s, self.fail_click, click)
            for session in self.sessions:
                session.add("INTERACTION_CREATE", interaction)

        self.call(deliver())
        return click

    async def _download(self, request):
        assert "Authorization" not in request.headers
        return await self.serve_file(request) if request.query["hm"] == "1" else web.Response(status=404)

    def redeliver(self):
        """Discord does not."""

    def drop_connections(self):
        async def reconnect():
            for socket in self.sockets:
                await socket.send_json({"op": 7, "d": None})

        self.call(reconnect())

    def _add(self, chat, text, author, **fields):
        self._last_id = max(self._last_id + 1, (int(self.now() * 1000) - EPOCH_MS) << 22)
        message = {
            "id": str(self._last_id),
            "channel_id": chat,
            "type": 0,
            "author": author,
            "content": text,
            "mentions": [BOT] if "<@4242>" in text else [],
            "edited_timestamp": None,
            **{name: [] for name in ("attachments", "embeds", "mention_roles")},
            **dict.fromkeys(("mention_everyone", "pinned", "tts"), False),
            **fields,
        }
        self.messages.append(message)
        for session in self.sessions:
            session.add(
                "MESSAGE_CREATE", message | ({"guild_id": GUILD} if chat in (GUILD_CHAT, *self.threads) else {})
            )
        return message

    async def _gateway(self, request):
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_json({"op": 10, "d": {"heartbeat_interval": 41_250}})
        session = sender = None
        try:
            async for text in socket:
                frame = json.loads(text.data)
                if frame["op"] == 1:
                    await socket.send_json({"op": 11})
                    continue
                assert frame["d"]["token"] == self.token
                if frame["op"] == 2:
                    session = self._identify()
                else:
                    session = self.sessions[int(frame["d"]["session_id"])]
                    session.add("RESUMED", {})
                session.socket = socket
                sender = asyncio.ensure_future(session.send_from(socket, frame["d"].get("seq", 0)))
                self.changed()
        finally:
            if session is not None:
                sender.cancel()
                if session.socket is socket:
                    session.socket = None
        return socket

    def _identify(self):
        self.starts_remaining -= 1
        session = Session()
        ready = {"v": 10, "user": BOT, "guilds": [{"id": GUILD, "unavailable": True}]}
        resume = {"session_id": str(len(self.sessions)), "resume_gateway_url": self._gateway_url}
        session.add("READY", ready | resume | {"application": {"id": "4242", "flags": 0}})
        last = max((one["id"] for one in self.messages if one["channel_id"] == GUILD_CHAT), default=None)
        channel = {"id": GUILD_CHAT, "type": 0, "name": "general", "position": 0, "last_message_id": last}
        session.add(
            "GUILD_CREATE",
            {"id": GUILD, "name": "Guild", "channels": [channel], "threads": [*self.threads.values()], "roles": ROLES},
        )
        self.sessions.append(session)
        return session

    @property
    def _gateway_url(self):
        return f"{self.url.replace('http', 'ws')}/gateway"

    async def _handle(self, request):
        assert request.headers["User-Agent"].startswith("DiscordBot (")
        if request.headers.get("Authorization") != f"Bot {self.token}":
            return web.json_response({"message": "401: Unauthorized", "code": 0}, status=401)
        match request.method, request.match_info["path"].split("/"):
            case "GET", ["users", "@me"]:
                return web.json_response(BOT)
            case "GET", ["oauth2", "applications", "@me"]:
                names = {"id": "4242", "name": "bot", "description": "", "icon": None, "verify_key": "", "owner": BOT}
                return web.json_response(names | {"bot_public": False, "bot_require_code_grant": False})
            case "GET", ["gateway", "bot"]:
                self.limit_checks += 1
                limit = {"total": 1000, "remaining": self.starts_remaining, "reset_after": 3_600_000}
                return web.json_response({"url": self._gateway_url, "shards": 1, "session_start_limit": limit})
            case "POST", ["webhooks", "4242", "t"]:
                self.follow_ups.append(await request.json())
                return web.json_response({})
            case "GET", ["channels", chat] if chat in self.threads:
                return web.json_response(self.threads[chat])
            case "GET", ["channels", chat]:
                return web.json_response(
                    {"id": chat} | ({"type": 0, "guild_id": GUILD} if chat == GUILD_CHAT else {"type": 1})
                )
            case "GET", ["guilds", _, "roles"]:
                return web.json_response(ROLES)
            case "GET", ["channels", _, "messages"] if not self.may_read_history:
                return web.json_response([])
            case "GET", ["channels", _, "messages", message]:
                found = next(one for one in self.messages if one["id"] == message)
                return web.json_response(text=json.dumps(found).replace("?hm=0", "?hm=1"))
            case "PATCH", ["channels", chat, "messages", message]:
                arguments = await request.json()
                assert arguments["components"] == []
                self.edits[chat, message] = arguments["content"]
                return web.json_response({"id": message})
            case "POST", ["channels", chat, "typing"]:
                return await self.show_typing(chat, web.Response(status=204))
            case "POST", ["interactions", click, "t", "callback"]:
                shown = (await request.json()).get("data", {"flags": 64})
                assert shown["flags"] == 64
                if click in self.responses:
                    return web.json_response({"message": "Already acknowledged", "code": 40060}, status=400)
                self.responses[click] = shown.get("content")
                return web.Response(status=204)
            case "POST", ["channels", chat, "messages"] if request.content_type == "multipart/form-data":
                form = await request.post()
                file = uploaded(form["files[0]"])
                return await self.accept(request, lambda: self._send(chat, json.loads(form["payload_json"]), file))
            case "GET", ["channels", chat, "messages"]:
                after = int(request.query["after"])
                found = [one for one in self.messages if one["channel_id"] == chat and int(one["id"]) > after]
                return web.json_response(found[: int(request.query["limit"])][::-1], status=self.history_status)
            case "POST", ["channels", chat, "messages"]:
                arguments = await request.json()
                return await self.accept(request, lambda: self._send(chat, arguments))
        return web.json_response({"message": "404: Not Found", "code": 0}, status=404)

    def _send(self, chat, arguments, file=None):
        if "message_reference" in arguments and not self.may_read_history:
            return web.json_response({"message": "Cannot reply without permission", "code": 160002}, status=400)
        if length(arguments["content"]) > self.size_max or len(arguments["nonce"]) > 25:
            return web.json_response({"message": "Invalid Form Body", "code": 50035}, status=400)
        if not (arguments.get("enforce_nonce") and arguments["nonce"] in self.nonces):
            self.nonces[arguments["nonce"]] = message = self._add(chat, arguments["content"], BOT)
            buttons = {one["label"]: one["custom_id"] for row in arguments["components"] for one in row["components"]}
            self.posts.append(Posted(chat, arguments["content"], arguments, message["id"], buttons, file))
        return web.json_response(self.nonces[arguments["nonce"]], headers=self.limit_headers)
