"""The body that the chat transport of Vercel's AI SDK sends."""

from typing import Annotated

from msgspec import Meta, Struct

from actonce.features.chats.events import PARAGRAPH
from actonce.server.http.chats.messages import File, Said, how_to_reply


class UiApproval(Struct):
    """A question, and the user's answer if there is one."""

    id: str
    approved: bool | None = None

    @property
    def question_key(self) -> str:
        return self.id.rpartition("#")[2]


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

    def said(self) -> Said:
        """An open approval reads as in a chat that has only text, so that a typed reply finds it."""
        text = ""
        for part in self.parts:
            if part.type == "text":
                text += PARAGRAPH + part.text.removeprefix(PARAGRAPH) if text else part.text
        if asked := self.approvals("approval-requested"):
            text += PARAGRAPH + how_to_reply(asked[0].question_key)
        files = (File.at(one.url, one.media_type, one.filename or "") for one in self.parts if one.type == "file")
        return Said(self.role, text, tuple(files))


class UiRequest(Struct, rename="camel"):
    """`id` is the conversation. The last message is the user's, or has answers to approvals."""

    id: Annotated[str, Meta(examples=["ada"])]
    messages: Annotated[list[UiMessage], Meta(min_length=1)]
    trigger: str = "submit-message"
    message_id: str | None = None
