"""The body that the chat transport of Vercel's AI SDK sends."""

import json
from itertools import chain, repeat
from typing import Annotated

from msgspec import Meta, Struct

from actonce.core.errors import PayloadInvalid, PayloadTooLarge
from actonce.features.chats.events import PARAGRAPH
from actonce.server.http.chats.messages import File, PageData, Said, how_to_reply
from actonce.server.http.json_body import parse_json

PAGE_DATA_BYTES_MAX = 16 * 1024
_OWN_FIELDS = ("id", "messages", "trigger", "messageId")
ASKED_AGAIN = "~"
"""In the id of an approval that a later message repeats, before a number. A click finds only the first with its id."""


class UiApproval(Struct):
    """A question, and the user's answer if there is one."""

    id: str
    approved: bool | None = None
    reason: str | None = None

    @property
    def task(self) -> str:
        return self.id.rpartition("#")[0]

    @property
    def question_key(self) -> str:
        return self.id.rpartition("#")[2].partition(ASKED_AGAIN)[0]


class UiPart(Struct, rename="camel"):
    """Text, a file or a tool call. Other parts are ignored."""

    type: Annotated[str, Meta(examples=["text"])]
    text: Annotated[str, Meta(examples=["hello"])] = ""
    url: str = ""
    media_type: str = ""
    filename: str | None = None
    tool_call_id: str = ""
    state: str = ""
    approval: UiApproval | None = None


class UiMessage(Struct):
    """A message of the client's history."""

    id: Annotated[str, Meta(examples=["m-1"])]
    role: Annotated[str, Meta(examples=["user"])]
    parts: list[UiPart]

    def approvals(self, state: str) -> list[UiApproval]:
        return [part.approval for part in self.parts if part.state == state and part.approval is not None]

    def said(self, next_answer: str = "") -> Said:
        """An approval that is open, or got a typed reply, reads as in a chat that has only text, so a reply finds it.

        Args:
            next_answer: the id of the message after the next. It names the same turn if the next one is a reply.
        """
        text = ""
        for part in self.parts:
            if part.type == "text":
                text += PARAGRAPH + part.text.removeprefix(PARAGRAPH) if text else part.text
        last = [part.approval for part in self.parts if part.approval is not None][-1:]
        replied = [one for one in last if next_answer.startswith(f"{one.task}#")]
        if asked := self.approvals("approval-requested") or replied:
            text += PARAGRAPH + how_to_reply(asked[0].question_key)
        files = (File.at(one.url, one.media_type, one.filename or "") for one in self.parts if one.type == "file")
        return Said(self.role, text, tuple(files))


class UiRequest(Struct, rename="camel"):
    """`id` is the conversation. The last message is the user's, or has answers to approvals."""

    id: Annotated[str, Meta(examples=["ada"])]
    messages: Annotated[list[UiMessage], Meta(min_length=1)]
    trigger: str = "submit-message"
    message_id: str | None = None

    def said(self) -> list[Said]:
        next_answers = chain((one.id for one in self.messages[2:]), repeat(""))
        return [one.said(next_answer) for one, next_answer in zip(self.messages, next_answers, strict=False)]

    def turns(self) -> dict[int, str]:
        """Read `Utterance.turns` from the ids of the answers."""
        answers = ((index, one.id) for index, one in enumerate(self.messages) if one.role == "assistant")
        return {index: task for index, name in answers if (task := name.rpartition("#")[0])}


def read_page_data(request: bytes) -> PageData:
    """Read the metadata of the last message of a `UiRequest`, and the fields that the page has added to it.

    Raises:
        PayloadInvalid, PayloadTooLarge: they cannot be passed on.
    """
    fields = parse_json(request)
    metadata = fields["messages"][-1].get("metadata")
    if not isinstance(metadata, dict | None):
        raise PayloadInvalid('the metadata of a message must be an object, such as {"model": "small"}')
    page = PageData(metadata or {}, {name: value for name, value in fields.items() if name not in _OWN_FIELDS})
    try:
        size = len(json.dumps(page, ensure_ascii=False, allow_nan=False).encode())
    except (ValueError, RecursionError) as error:
        raise PayloadInvalid(f"the message's metadata or the request's body is not plain JSON: {error}") from None
    if size > PAGE_DATA_BYTES_MAX:
        raise PayloadTooLarge(
            f"the message's metadata and the request's added fields have {size:,} bytes, and may have "
            f"{PAGE_DATA_BYTES_MAX:,}. The message was not stored: send large data as a file"
        )
    return page
