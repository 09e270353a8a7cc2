"""The bodies of OpenAI's chat completions: requests, answers, chunks and errors."""

import json
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Annotated, Any, TypedDict

from msgspec import Meta, Struct

from actonce.core.errors import PayloadInvalid
from actonce.features.chats.usage import Usage
from actonce.server.http.chats.following import KEEP_ALIVE, data_line
from actonce.server.http.chats.messages import File, FileData, ReasoningText, Said
from actonce.server.http.responses import Refused, error_response
from actonce.server.http.route import ErrorShape

NO_RETRY = {"x-should-retry": "false"}
TITLE_CHARS_MAX = 60
_ERROR_TYPES = {401: "authentication_error", 403: "permission_error", 429: "rate_limit_error"}
_ANY_FILE = "application/octet-stream"
_LIBRECHAT_TITLE = "a concise, 5-word-or-less title for the conversation"
_FIRST_USER_LINE = re.compile(r"^user: *(\S.*)", re.IGNORECASE | re.MULTILINE)


class ContentPart(Struct):
    """A part of a message."""

    type: str
    text: str = ""
    image_url: Any = None
    input_audio: Any = None
    file: Any = None

    def attachment(self) -> File | None:
        """None for text, and for what cannot be read, such as the id of an upload."""
        match self.type, self.image_url or self.input_audio or self.file:
            case "image_url", str(url) | {"url": str(url)}:
                return File.at(url, "image/*")
            case "input_audio", {"data": str(data), "format": str(encoding)}:
                return File(f"data:audio/{encoding};base64,{data}", f"audio/{encoding}")
            case "file", {"file_data": str(data), **rest}:
                url = data if ":" in data[:10] else f"data:{_ANY_FILE};base64,{data}"
                return FileData.at(url, _ANY_FILE, str(rest.get("filename") or ""))
        return None


class CompletionMessage(Struct):
    """A message of the client's history."""

    role: Annotated[str, Meta(examples=["user"])]
    content: Annotated[str | list[ContentPart] | None, Meta(examples=["hello"])] = None

    @property
    def text(self) -> str:
        if isinstance(self.content, list):
            return "\n".join(part.text for part in self.content if part.type == "text")
        return self.content or ""

    def said(self) -> Said:
        parts = self.content if isinstance(self.content, list) else ()
        return Said(self.role, self.text, tuple(filter(None, map(ContentPart.attachment, parts))))


class StreamOptions(Struct):
    """With `include_usage`, the last chunk has the usage."""

    include_usage: bool | None = None


class CompletionRequest(Struct):
    """The last message becomes a turn of the kind `model`. OpenAI's other fields are ignored."""

    model: Annotated[str, Meta(examples=["reply"])]
    messages: Annotated[list[CompletionMessage], Meta(min_length=1)]
    user: str | None = None
    stream: bool | None = None
    stream_options: StreamOptions | None = None
    n: Annotated[int, Meta(ge=1, le=1)] | None = None

    def read_messages(self) -> list[Said]:
        """
        Raises:
            PayloadInvalid: the last message is not the user's, or has a part that would be lost.
        """
        last = self.messages[-1]
        if last.role != "user":
            raise PayloadInvalid("the last message must have the role 'user'")
        for part in last.content if isinstance(last.content, list) else ():
            if part.type != "text" and part.attachment() is None:
                raise PayloadInvalid(
                    f"a part of the type {part.type[:40]!r} cannot be read: "
                    "send text, an image_url, input_audio, or a file with file_data"
                )
        return [one.said() for one in self.messages]


def housekeeping_answer(request: CompletionRequest, *, is_marked: bool) -> str | None:
    """The answer to a UI's own request, as for a title, tags or suggestions; None for a user's message."""
    text = request.messages[-1].text
    is_open_webui = text.startswith("### Task:\n") and "\n<chat_history>\n" in text and len(request.messages) <= 2
    if not (is_marked or is_open_webui or _LIBRECHAT_TITLE in text[:100]):
        return None
    first = _FIRST_USER_LINE.search(text)
    title = first[1][:TITLE_CHARS_MAX].strip() if first is not None else "Chat"
    if is_open_webui or '"title"' in text:
        return json.dumps({"title": title, "tags": [], "follow_ups": [], "queries": [], "text": ""})
    return title


class OpenAiErrorDetails(TypedDict):
    """`code` is the name of the Python exception, if there is one."""

    message: str
    type: str
    param: None
    code: str | None


class OpenAiError(TypedDict):
    """An error, as OpenAI's clients expect it."""

    error: OpenAiErrorDetails


def _error(status: int, reason: str, code: str | None) -> OpenAiError:
    kind = _ERROR_TYPES.get(status, "server_error" if status >= 500 else "invalid_request_error")
    code = "model_not_found" if code == "UnknownKind" else code
    return OpenAiError(error=OpenAiErrorDetails(message=reason, type=kind, param=None, code=code))


ERRORS = ErrorShape(
    OpenAiError,
    _error,
    hint="use /v1/chat/completions, since the Responses API is not served "
    "(in Vercel's AI SDK openai.chat(MODEL), in LangChain use_responses_api=False)",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Completion:
    """The answer to one request."""

    id: str
    created: int
    request: CompletionRequest
    usage: Callable[[], Usage]

    def whole(self, text: str) -> dict[str, Any]:
        message = {"role": "assistant", "content": text, "refusal": None}
        choice = {"index": 0, "message": message, "logprobs": None, "finish_reason": "stop"}
        return self._body("chat.completion", choices=[choice], usage=self._usage())

    async def chunks(self, texts: AsyncGenerator[str | None]) -> AsyncGenerator[bytes]:
        """None is a keep-alive. If `texts` raises `Refused`, an error takes the place of the end."""
        async with aclosing(texts):
            yield self._chunk({"role": "assistant", "content": ""})
            try:
                async for text in texts:
                    field = "reasoning_content" if isinstance(text, ReasoningText) else "content"
                    yield KEEP_ALIVE if text is None else self._chunk({field: text})
            except Refused as error:
                yield ERRORS.event(error_response(error.status, str(error)))
                return
        end = self._chunk({}, finish_reason="stop")
        if self.request.stream_options is not None and self.request.stream_options.include_usage:
            end += data_line(self._body("chat.completion.chunk", choices=[], usage=self._usage()))
        yield end + b"data: [DONE]\n\n"

    def _usage(self) -> dict[str, int]:
        used = self.usage()
        return {"prompt_tokens": used.input_tokens, "completion_tokens": used.output_tokens, "total_tokens": sum(used)}

    def _chunk(self, delta: dict[str, str], finish_reason: str | None = None) -> bytes:
        choice = {"index": 0, "delta": delta, "finish_reason": finish_reason}
        return data_line(self._body("chat.completion.chunk", choices=[choice]))

    def _body(self, kind: str, **fields: object) -> dict[str, Any]:
        return {"id": self.id, "object": kind, "created": self.created, "model": self.request.model, **fields}
