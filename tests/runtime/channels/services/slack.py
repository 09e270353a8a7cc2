"""Slack's Web API and Socket Mode (https://docs.slack.dev).

Each event goes to one connection. One that is not acknowledged comes again only when a test calls `redeliver`, as
Slack's retries may come minutes later.
"""

import asyncio
import contextlib
import itertools
import json
import uuid

from aiohttp import web
from tests.runtime.channels.services.base import Posted, Service

PAGE = 15


def answer(**fields):
    return web.json_response({"ok": "error" not in fields, **fields}, headers={"x-slack-req-id": "1"})


class Server(Service):
    token = "xoxb-slack-secret"
    app_token = "xapp-slack-secret"
    size_max = 4000
    user = "UANN"
    stranger = "UEVE"

    def __init__(self):
        self.messages = []
        self.sockets = []
        self.unacknowledged = {}
        self._envelopes = itertools.count()
        self._micros = 0
        self.file_objects = {}
        self.cleared = []
        self.status_method = "assistant.threads.setStatus"
        self._uploads = {}
        self._refusals = {}
        self._tasks = set()
        super().__init__()

    @property
    def options(self):
        return {"token": self.token, "app_token": self.app_token, "api_url": f"{self.url}/api", "allow": "anyone"}

    def routes(self):
        return [
            web.route("*", "/api/{method}", self._handle),
            web.get("/link", self._link),
            web.get("/files/{file}", self._download),
            web.post("/upload/{file}", self._upload),
        ]

    def is_listening(self):
        return bool(self.sockets)

    def chat(self, number):
        return f"D{100 + number}"

    def key(self, chat, message):
        return f"{chat}:{message}"

    def rate_limit(self, seconds):
        return web.json_response(
            {"ok": False, "error": "ratelimited"}, status=429, headers={"Retry-After": str(seconds)}
        )

    def say(self, chat, text, *, bot=False, user=None, **fields):
        async def add():
            sender = {"user": "UOTHER", "bot_id": "BOTHER"} if bot else {"user": user or self.user}
            return self._add(chat, {"text": text, **sender, **fields})["ts"]

        return self.call(add())

    def blocked(self):
        return answer(error="is_archived")

    def attach(self, chat, content, *, text="look", size=None, **fields):
        file = self.store(content)
        known = {"id": file, "name": "photo.jpg", "mimetype": "image/jpeg", "size": size or 1}
        self.file_objects[file] = known | {"url_private_download": f"{self.url}/files/{file}"}
        return self.say(chat, text, subtype="file_share", files=[self.file_objects[file]], **fields)

    def press(self, post, label, *, user=None):
        """A click is not delivered again. Slack marks it as failed unless it is acknowledged."""
        click = f"click {user or self.user} {next(self.clicks)}"
        payload = {
            "type": "block_actions",
            "user": {"id": user or self.user},
            "container": {"type": "message", "channel_id": post.chat, "message_ts": post.id},
            "actions": [{"type": "button", "action_id": post.buttons[label]}],
        }

        async def deliver():
            self._loop.call_later(self.click_limit_s, self.fail_click, click)
            with contextlib.suppress(IndexError, ConnectionError):
                await self.sockets[-1].send_json({"type": "interactive", "envelope_id": click, "payload": payload})

        self.call(deliver())
        return click

    async def _download(self, request):
        if request.headers.get("Authorization") != f"Bearer {self.token}":
            return web.Response(text="<!DOCTYPE html>Sign in")
        return await self.serve_file(request)

    async def _upload(self, request):
        self._uploads[request.match_info["file"]] = await request.read()
        return web.Response(text="OK")

    def redeliver(self):
        async def again():
            for envelope in list(self.unacknowledged):
                await self._deliver(envelope)

        self.call(again())

    def drop_connections(self):
        async def refresh():
            for socket in self.sockets:
                await socket.send_json({"type": "disconnect", "reason": "refresh_requested"})

        self.call(refresh())

    def _add(self, chat, fields):
        self._micros = max(self._micros + 1, int(self.now() * 1e6))
        message = {"type": "message", "ts": f"{self._micros // 10**6}.{self._micros % 10**6:06}", **fields}
        self.messages.append((chat, message))
        for kind in ("message", "app_mention") if "<@UBOT>" in message["text"] else ("message",):
            envelope = f"e{next(self._envelopes)}"
            self.unacknowledged[envelope] = message | {"type": kind, "channel": chat}
            task = asyncio.ensure_future(self._deliver(envelope))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return message

    async def _deliver(self, envelope):
        if self.sockets and envelope in self.unacknowledged:
            payload = {"type": "event_callback", "event_id": f"Ev{envelope}", "event": self.unacknowledged[envelope]}
            socket = self.sockets[int(envelope[1:]) % len(self.sockets)]
            try:
                await socket.send_json({"type": "events_api", "envelope_id": envelope, "payload": payload})
            except ConnectionError:
                return

    async def _link(self, request):
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_json({"type": "hello", "num_connections": len(self.sockets) + 1})
        self.sockets.append(socket)
        self.changed()
        try:
            async for frame in socket:
                envelope = json.loads(frame.data)["envelope_id"]
                self.unacknowledged.pop(envelope, None)
                if envelope.startswith("click"):
                    self.responses.setdefault(envelope, self._refusals.pop(envelope.split()[1], None))
                self.changed()
        finally:
            self.sockets.remove(socket)
        return socket

    async def _handle(self, request):
        method = request.match_info["method"]
        is_json = request.content_type == "application/json"
        arguments = {**request.query, **(await request.json() if is_json else await request.post())}
        token = self.app_token if method == "apps.connections.open" else self.token
        if request.headers.get("Authorization") != f"Bearer {token}":
            return answer(error="invalid_auth")
        match method:
            case "auth.test":
                return answer(user_id="UBOT", bot_id="BBOT")
            case "apps.connections.open":
                return answer(url=f"{self.url.replace('http', 'ws')}/link?ticket=1")
            case "chat.postMessage":
                return await self.accept(request, lambda: self._send(arguments))
            case "chat.update":
                assert [block["type"] for block in arguments["blocks"]] == ["section"]
                self.edits[arguments["channel"], arguments["ts"]] = arguments["text"]
                return answer()
            case "chat.postEphemeral":
                self._refusals[arguments["user"]] = arguments["text"]
                return answer()
            case self.status_method if arguments["status"] in ("", "active"):
                self.cleared.append(arguments["thread_ts"])
                return answer()
            case self.status_method:
                return await self.show_typing(arguments["channel_id"], answer())
            case "files.info":
                return answer(file=self.file_objects[arguments["file"]])
            case "files.getUploadURLExternal":
                file = f"F{uuid.uuid4().hex}"
                return answer(file_id=file, upload_url=f"{self.url}/upload/{file}")
            case "files.completeUploadExternal":
                return await self.accept(request, lambda: self._share(arguments))
            case "conversations.history" | "conversations.replies":
                return self._history(arguments)
        return answer(error="unknown_method")

    def _send(self, arguments):
        kept = {name: arguments[name] for name in ("text", "metadata", "blocks") if name in arguments}
        message = self._add_own(arguments["channel"], arguments.get("thread_ts"), kept)
        elements = [one for block in arguments.get("blocks", ()) for one in block.get("elements", ())]
        buttons = {one["text"]["text"]: one["action_id"] for one in elements}
        self.posts.append(Posted(arguments["channel"], arguments["text"], arguments, message["ts"], buttons))
        return answer(channel=arguments["channel"], ts=message["ts"], message=message)

    def _share(self, arguments):
        (file,) = json.loads(arguments["files"])
        fields = {"text": "", "files": [file], "blocks": json.loads(arguments["blocks"])}
        self._add_own(arguments["channel_id"], arguments.get("thread_ts"), fields)
        self.posts.append(
            Posted(arguments["channel_id"], "", arguments, file=(file["title"], self._uploads[file["id"]]))
        )
        return answer(files=[file])

    def _add_own(self, chat, thread, fields):
        """A post under a reply goes into that reply's thread."""
        thread = next((one.get("thread_ts", thread) for _, one in self.messages if one["ts"] == thread), thread)
        return self._add(
            chat, {"user": "UBOT", "bot_id": "BBOT", **fields, **({"thread_ts": thread} if thread else {})}
        )

    def _history(self, arguments):
        if self.history_status != 200:
            return answer(error="missing_scope") if self.history_status == 403 else web.Response(status=500)
        thread = arguments.get("ts")
        found = [
            message
            for chat, message in self.messages
            if chat == arguments["channel"]
            and message.get("thread_ts") == thread
            and float(arguments["oldest"]) < float(message["ts"]) < float(arguments.get("latest", "inf"))
        ]
        parent = [{"thread_ts": thread} | message for _, message in self.messages if message["ts"] == thread]
        found = parent + found if thread else found[::-1]
        if arguments.get("include_all_metadata") not in ("1", "true"):
            found = [{name: value for name, value in one.items() if name != "metadata"} for one in found]
        stamps = [message["ts"] for message in found]
        start = stamps.index(arguments["cursor"]) if "cursor" in arguments else 0
        cursor = stamps[start + PAGE] if start + PAGE < len(found) else ""
        page = found[start : start + PAGE]
        return answer(messages=page, has_more=bool(cursor), response_metadata={"next_cursor": cursor})
