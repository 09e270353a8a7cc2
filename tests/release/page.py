"""A user's chat as the browser module of release 0.5.0 uses it, and the user tokens of that release."""

import base64
import copy
import hmac
import json
import re
import time

TOKEN_PREFIX = "actonce."
PRESENTATION = ("toolCallId", "title", "providerExecuted", "errorText", "usage")
"""Keys of a reopened chat that are no stored data."""


def renewed(token, secret=b""):
    """A recorded token as that release would sign it now, since none lasts over a day. Its other claims stay."""

    def encode(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    claims = json.loads(base64.urlsafe_b64decode(token.removeprefix(TOKEN_PREFIX).partition(".")[0] + "=="))
    claims["expires_ms"] = int(time.time() + 3600) * 1000
    text = encode(json.dumps(claims, separators=(",", ":")).encode())
    signature = hmac.digest(secret, f"actonce conversation {text}".encode(), "sha256")
    return f"{TOKEN_PREFIX}{text}.{encode(signature)}"


def photo_url(name):
    """The content of each photo in the stored chats."""
    return "data:image/png;base64," + base64.b64encode(name.encode() * 8000).decode()


def message(id_, text, role="user"):
    return {"id": id_, "role": role, "parts": [{"type": "text", "text": text}]}


def files_of(messages):
    return [part for one in messages for part in one["parts"] if part["type"] == "file"]


def without_additions(found, recorded):
    """`found` without the keys that `recorded` lacks, at any depth: a later release may report more."""
    if isinstance(found, dict) and isinstance(recorded, dict):
        return {key: without_additions(found[key], value) for key, value in recorded.items() if key in found}
    if isinstance(found, list) and isinstance(recorded, list) and len(found) == len(recorded):
        return list(map(without_additions, found, recorded, strict=False))
    return found


class Page:
    """One chat, at the replica `at`. `older` are earlier messages that only the client has."""

    def __init__(self, rig, *, token, kind, chat, at="a", older=()):
        self._rig = rig
        self._token = token
        self._kind = kind
        self._chat = chat
        self._at = at
        self._older = older

    def _call(self, path, body=None):
        status, response = self._rig.call(self._at, path, body, token=self._token)
        assert status == 200, f"{path}: {status} {response}"
        return response

    def chats(self):
        """The id and title of each of the user's chats."""
        return [[one["id"], one["title"]] for one in self._call(f"/chat/{self._kind}")["chats"]]

    def messages(self):
        return self._call(f"/ai-sdk/{self._kind}/{self._chat}/messages")["messages"]

    def shown(self):
        """The messages without their presentation, and with a mark for each photo that is intact."""

        def stored(fields):
            return {key: value for key, value in fields.items() if key not in PRESENTATION}

        messages = json.loads(json.dumps(self.messages()), object_hook=stored)
        for one in messages:
            one["parts"] = [part for part in one["parts"] if part["type"] != "step-start"]
        for file in files_of(messages):
            file["url"] = "as sent" if file["url"] == photo_url(file["filename"]) else file["url"][:60]
        return messages

    def history(self):
        """The messages as a request has them, which sends each file only once."""
        messages = self.messages()
        for file in files_of(messages):
            file["url"] = "actonce:sent"
        return messages

    def send(self, messages, **fields):
        """Returns the text of the answer, or its error."""
        body = {"id": self._chat, "messages": [*self._older, *messages], **fields}
        stream = self._call(f"/ai-sdk/{self._kind}?failover=true", body)
        chunks = map(json.loads, re.findall(r"^data: (\{.*)", stream, re.MULTILINE))
        return "".join(chunk.get("delta") or chunk.get("errorText", "") for chunk in chunks).strip()

    def say(self, id_, text):
        return self.send([*self.history(), message(id_, text)])

    def answer(self, approved, *, held=None):
        """Click on the open approval. `held` are the messages of a tab that has not been reloaded."""
        messages = copy.deepcopy(held or self.history())
        [(asking, part)] = [
            (one, part) for one in messages for part in one["parts"] if part.get("state") == "approval-requested"
        ]
        part["state"] = "approval-responded"
        part["approval"]["approved"] = approved
        return self.send(messages, messageId=asking["id"])
