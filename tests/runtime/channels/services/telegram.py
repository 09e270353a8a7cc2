"""The Bot API (https://core.telegram.org/bots/api)."""

import asyncio
import contextlib
import html
import json
import re
from collections import Counter

from aiohttp import web
from tests.runtime.channels.services.base import Posted, Service, length, uploaded

BOT = {"id": 4242, "is_bot": True, "first_name": "Bot", "username": "our_bot"}


def error(status, description, **more):
    return web.json_response({"ok": False, "error_code": status, "description": description, **more}, status=status)


class Server(Service):
    token = "4242:telegram-secret"
    size_max = 4096
    user = "8"
    stranger = "9"

    def __init__(self):
        self.updates = []
        self.next_update = 500
        self.polls = []
        self.supergroups = {}
        self.direct_chats = set()
        self.allowed_updates = ["message"]
        self._numbers = Counter()
        self._said = {}
        self._woken = None
        super().__init__()

    @property
    def options(self):
        return {"token": self.token, "api_url": self.url, "allow": "anyone"}

    def routes(self):
        return [
            web.post("/bot{token}/{method}", self._handle),
            web.get(f"/file/bot{self.token}/photos/{{file}}", self.serve_file),
        ]

    def is_listening(self):
        return bool(self.polls)

    def chat(self, number):
        return str(100 + number)

    def key(self, chat, message):
        return f"4242:{chat}:{message}"

    def rate_limit(self, seconds):
        return error(429, f"Too Many Requests: retry after {seconds}", parameters={"retry_after": seconds})

    def blocked(self):
        return error(403, "Forbidden: bot was blocked by the user")

    def say(self, chat, text, *, bot=False, user=None, **fields):
        async def add():
            sender = {"id": int(user or self.user), "is_bot": bot, "first_name": "Ann"}
            message = self._message(chat, text, sender) | fields
            self._said[chat, message["message_id"]] = message
            if "direct_messages_topic" in fields:
                self.direct_chats.add(chat)
            await self.update(message=message)
            return str(message["message_id"])

        return self.call(add())

    def use_up_ids(self, chat, count):
        """As a bot's other private chats do."""
        self._numbers[chat] += count

    def attach(self, chat, content, *, text="look", size=None):
        photo = [{"file_id": "thumbnail"}, {"file_id": self.store(content), **({"file_size": size} if size else {})}]
        return self.say(chat, None, caption=text, photo=photo)

    def press(self, post, label, *, user=None):
        assert "callback_query" in self.allowed_updates
        click = str(next(self.clicks))
        message = {"message_id": int(post.id), "chat": {"id": int(post.chat)}, "date": 0}
        if "ephemeral_message_parameters" in post.arguments:
            message |= {"message_id": 0, "ephemeral_message_id": int(post.id)}
        query = {"id": click, "from": {"id": int(user or self.user)}, "message": message, "data": post.buttons[label]}
        self.call(self.update(callback_query=query))
        return click

    async def update(self, **fields):
        self.updates.append({"update_id": self.next_update, **fields})
        self.next_update += 1
        if self._woken is not None:
            self._woken.set()

    def end_long_poll(self):
        self._loop.call_soon_threadsafe(self._woken.set)

    def _message(self, chat, text, sender):
        self._numbers[str(chat)] += 1  # ids repeat between chats
        place = {
            "id": int(chat),
            "type": "supergroup" if str(chat).startswith("-100") else "group" if int(chat) < 0 else "private",
        }
        message = {"message_id": self._numbers[str(chat)], "date": int(self.now()), "chat": place, "from": sender}
        return message if text is None else message | {"text": text}

    async def _handle(self, request):
        if request.match_info["token"] != self.token:
            return error(401, f"Unauthorized: {request.path}")
        if request.content_type == "application/json":
            arguments = await request.json()
        else:
            form = (await request.post()).items()
            arguments = {name: json.loads(one) if isinstance(one, str) else uploaded(one) for name, one in form}
        done = web.json_response({"ok": True, "result": True})
        match method := request.match_info["method"].lower():  # methods are case-insensitive
            case "getupdates":
                return await self._get_updates(arguments)
            case "getme":
                return web.json_response({"ok": True, "result": BOT})
            case "editephemeralmessagetext":
                self.edits[arguments["receiver_user_id"], arguments["ephemeral_message_id"]] = arguments["text"]
            case "sendchataction":
                return await self.show_typing(arguments["chat_id"], done)
            case "getfile":
                return web.json_response({"ok": True, "result": {"file_path": f"photos/{arguments['file_id']}"}})
            case "answercallbackquery":
                if arguments["callback_query_id"] in self.responses:
                    return error(400, "Bad Request: query is too old")
                self.responses[arguments["callback_query_id"]] = arguments.get("text")
            case "editmessagetext":
                assert "reply_markup" not in arguments
                self.edits[arguments["chat_id"], str(arguments["message_id"])] = arguments["text"]
            case _:
                return await self.accept(request, lambda: self._send(arguments, method.removeprefix("send")))
        return done

    async def _get_updates(self, arguments):
        self.allowed_updates = arguments["allowed_updates"]
        offset = arguments.get("offset", 0)
        self.updates = [update for update in self.updates if update["update_id"] >= offset]
        if self._woken is not None:
            self._woken.set()
        self._woken = woken = asyncio.Event()
        self.polls.append(offset)
        self.changed()
        if not self.updates:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(woken.wait(), arguments["timeout"])
        if woken is not self._woken:
            return error(409, "Conflict: terminated by other getUpdates request")
        return web.json_response({"ok": True, "result": self.updates[:100]})

    def _send(self, arguments, form):
        chat = str(arguments["chat_id"])
        text = arguments.get("text", "")
        file = None if form == "message" else arguments[form]
        rows = arguments.get("reply_markup", {}).get("inline_keyboard", [])
        buttons = {button["text"]: button["callback_data"] for row in rows for button in row}
        if chat in self.supergroups:
            moved = {"migrate_to_chat_id": int(self.supergroups[chat])}
            return error(400, "Bad Request: group chat was upgraded to a supergroup chat", parameters=moved)
        if chat in self.direct_chats and "direct_messages_topic_id" not in arguments:
            return error(400, "Bad Request: channel direct messages topic must be specified")
        if length(html.unescape(re.sub("<[^>]*>", "", text)) if "parse_mode" in arguments else text) > self.size_max:
            return error(400, "Bad Request: message is too long")
        if any(len(data.encode()) > 64 for data in buttons.values()):
            return error(400, "Bad Request: BUTTON_DATA_INVALID")
        if form == "photo" and file[1] == b"panorama":
            return error(400, "Bad Request: PHOTO_INVALID_DIMENSIONS")
        sent = self._message(chat, text, BOT)
        self.posts.append(Posted(chat, text, arguments, str(sent["message_id"]), buttons, file))
        if "ephemeral_message_parameters" in arguments:
            sent |= {"message_id": 0, "ephemeral_message_id": sent["message_id"]}
        answered = (str(arguments["chat_id"]), arguments.get("reply_parameters", {}).get("message_id"))
        if answered in self._said:
            sent["reply_to_message"] = self._said[answered]
        return web.json_response({"ok": True, "result": sent})
