"""A page that sends photos to a chat, and a model that records what it sees."""

import base64
import json
import random
from copy import copy
from dataclasses import replace

import pytest
from tests.simulation.chats.chatting import SETTINGS, read_events, start

from actonce.core.settings import MIB
from actonce_transports import HttpRequest, HttpResponse

PHOTO_BYTES = 30_000
SMALL = replace(SETTINGS, chat_files_bytes_max=3 * PHOTO_BYTES)
NOTE = "is left out here]"


def photo(seed, size=PHOTO_BYTES):
    return "data:image/jpeg;base64," + base64.b64encode(random.Random(seed).randbytes(size)).decode()


class Model:
    def __init__(self):
        self.payloads = []

    async def reply(self, ctx, message):
        self.payloads.append(message)
        return f"answer {len(self.payloads)}"

    def sees(self):
        """The images of the latest turn, with None for a note."""
        contents = [one["content"] for one in self.payloads[-1]["messages"] if isinstance(one["content"], list)]
        parts = [part for content in contents for part in content if "image_url" in part or NOTE in part["text"]]
        return [part["image_url"]["url"] if "image_url" in part else None for part in parts]


def head(user, path, length, **headers):
    headers |= {"content-type": "application/json", "authorization": f"Bearer {user.token}"}
    return HttpRequest("POST", path, {}, headers | {"content-length": str(length)}, b"", True)


def begin(user, path="/ai-sdk/reply", length=1000 * MIB):
    """The reader of a body that has yet to come, or its refusal."""
    return user.api_of(user.lab.engine(user.at)).uploads.admit(head(user, path, length))


class Page:
    """A stock client. It sends all its messages each time, those that were refused too."""

    def __init__(self, user, protocol="ai-sdk", name="ada"):
        self.user = user
        self.protocol = protocol
        self.name = name
        self.messages = []

    def message(self, role, text, urls=()):
        match self.protocol:
            case "ai-sdk":
                files = [{"type": "file", "mediaType": "image/jpeg", "url": url} for url in urls]
                content = {"parts": [*files, {"type": "text", "text": text}]}
            case "openai":
                files = [{"type": "image_url", "image_url": {"url": url}} for url in urls]
                content = {"content": [{"type": "text", "text": text}, *files]}
            case _:
                sources = [{"type": "data", "mimeType": "image/jpeg", "value": url.partition(",")[2]} for url in urls]
                files = [{"type": "image", "source": source} for source in sources]
                content = {"content": [{"type": "text", "text": text}, *files] if files else text}
        return {"id": f"m{len(self.messages)}", "role": role, **content}

    def request(self):
        match self.protocol:
            case "ai-sdk":
                return "/ai-sdk/reply", {"id": self.name, "messages": self.messages}
            case "openai":
                return "/v1/chat/completions", {"model": "reply", "messages": self.messages, "stream": True}
        return "/ag-ui/reply", {"threadId": self.name, "runId": str(len(self.messages)), "messages": self.messages}

    async def post(self):
        """As the transport does."""
        path, body = self.request()
        data = json.dumps(body).encode()
        api = self.user.api_of(self.user.lab.engine(self.user.at))
        request = head(self.user, path, len(data), **{"x-conversation-id": self.name})
        reader = api.uploads.admit(request)
        if isinstance(reader, HttpResponse):
            return reader
        if reader is None:
            return await api(replace(request, body=data))
        try:
            for at in range(0, len(data), 65_536):
                if (refusal := reader.feed(data[at : at + 65_536])) is not None:
                    return refusal
            return await api(replace(request, body=reader.finish()))
        finally:
            reader.close()

    async def send(self, text, *urls):
        self.messages.append(self.message("user", text, urls))
        return await self.post()

    async def say(self, text, *urls):
        events = json.dumps(await read_events(await self.send(text, *urls)))
        answer = "answer " + events.partition('"answer ')[2].partition('"')[0]
        assert answer != "answer ", events
        self.messages.append(self.message("assistant", answer))
        return answer


async def person(user, name):
    other = copy(user).operator()
    other.token = (await other.ask("POST /user-tokens", {"kind": "reply", "user": name}))["token"]
    return other


async def open_page(protocol="ai-sdk", names="a", *, history="client", settings=SMALL):
    if protocol == "ag-ui":
        pytest.importorskip("ag_ui")
    model = Model()
    user = await start(model.reply, names, settings=settings, history=history)
    return model, Page(await person(user, "ada"), protocol)
