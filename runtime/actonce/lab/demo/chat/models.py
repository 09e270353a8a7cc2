"""The models of the chat demo: a scripted one, and any server of the OpenAI chat completions API."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import ipaddress
import json
import random  # noqa: TID251 - makes the demo's random choices
import re
from typing import Any, Protocol

import httpx
import msgspec

from actonce.core.errors import ActonceError, ConfigError
from actonce.lab.demo.chat.protocol import MODEL_LIMIT_S, ChatMessage
from actonce.sinks.routes import direct_mounts

THINK_S = (0.1, 0.3)
ERROR_CHARS_MAX = 300


class ModelFailed(ActonceError):
    """The model gave no answer."""

    def __init__(self, message: str, *, is_permanent: bool) -> None:
        super().__init__(message)
        self.is_permanent = is_permanent


class Model(Protocol):
    """Answers the "messages" and "tools" of a chat completions request."""

    label: str
    """Says in the report what answered."""
    limit_s: float
    """The longest that an answer may take."""

    async def complete(self, request: dict[str, Any]) -> ChatMessage:
        """The assistant's message: "content" is text, and "tool_calls" is optional. Raises ModelFailed."""
        ...

    async def aclose(self) -> None:
        """Close its connections."""
        ...


class ScriptedModel:
    """A few fixed rules in place of a language model. It takes a moment, so that replicas can die during a call."""

    label = "scripted (fixed rules, not a language model)"

    def __init__(self, seed: int, *, think_s: tuple[float, float] = THINK_S) -> None:
        self._rng = random.Random(f"thinking {seed}")
        self._think_s = think_s
        self.limit_s = think_s[1]

    async def complete(self, request: dict[str, Any]) -> ChatMessage:
        """See `Model`."""
        await asyncio.sleep(self._rng.uniform(*self._think_s))
        messages = request["messages"]
        if messages[-1]["role"] == "tool":
            return _text(_describe(json.loads(messages[-1]["content"])))
        said = [message["content"] for message in messages if message["role"] == "user"]
        orders = re.findall(r"\border (\d{1,9})\b", " ".join(said))
        names = re.findall(r"\bI am (\w+)", " ".join(said))
        latest = said[-1].lower()
        if orders and ("refund" in latest or "order" in latest):
            tool = "refund" if "refund" in latest else "look_up"
            function = {"name": tool, "arguments": json.dumps({"order": int(orders[-1])})}
            tool_call = {"id": f"call_{len(messages)}", "type": "function", "function": function}
            return {**_text(""), "tool_calls": [tool_call]}
        if names and "my name" in latest:
            return _text(f"You told me that you are {names[-1]}.")
        if names and len(said) == 1:
            return _text(f"Hello {names[-1]}, how can I help?")
        return _text("You are welcome." if "thank" in latest else "I have noted that.")

    async def aclose(self) -> None:
        """It has no connections."""


def _text(content: str) -> ChatMessage:
    return {"role": "assistant", "content": content}


def _describe(result: dict[str, Any]) -> str:
    if "state" in result:
        return f"Order {result['order']} cost {result['euros']} euros and is {result['state']}."
    if result["refunded"]:
        return f"I have refunded order {result['order']}."
    return f"Sorry, the refund of order {result['order']} was declined."


class _Function(msgspec.Struct):
    name: str
    arguments: str


class _ToolCall(msgspec.Struct):
    id: str
    function: _Function


class _Answer(msgspec.Struct):
    """The fields of an assistant's message that the agent reads."""

    content: str | None = None
    tool_calls: list[_ToolCall] | None = None


class RemoteModel:
    """A server of the OpenAI chat completions API. The key goes to that server alone."""

    limit_s = MODEL_LIMIT_S

    def __init__(self, url: str, *, name: str | None, key: str | None) -> None:
        """
        Args:
            url: the API's base, such as http://127.0.0.1:11434/v1, or its /chat/completions.
            name: the model. Some servers have a default.

        Raises:
            ConfigError: the URL or the key is malformed.
        """
        try:
            base = httpx.URL(url)
        except httpx.InvalidURL:
            base = httpx.URL()
        if base.scheme not in ("http", "https") or not base.host or not 0 < (base.port or 1) < 65_536:
            raise ConfigError("--model-url takes the base of an OpenAI-compatible API, as http://127.0.0.1:11434/v1")
        self._key = (key or "").strip()
        if not (self._key.isascii() and self._key.isprintable()):
            raise ConfigError("MODEL_KEY holds characters that an HTTP header cannot carry")
        self._url = base.copy_with(path=base.path.rstrip("/").removesuffix("/chat/completions") + "/chat/completions")
        self._shown_url = str(self._url.copy_with(userinfo=b"", query=None))
        self._choice = {"model": name} if name else {}
        self.label = f"{name or 'the default model'} at {self._shown_url}"
        headers = {"Authorization": f"Bearer {self._key}"} if self._key else {}
        self._http = httpx.AsyncClient(
            headers=headers, timeout=None, trust_env=not _is_loopback(base.host), mounts=direct_mounts(url)
        )

    async def complete(self, request: dict[str, Any]) -> ChatMessage:
        """See `Model`."""
        try:
            async with asyncio.timeout(self.limit_s):
                response = await self._http.post(self._url, json={**self._choice, **request})
        except TimeoutError:
            raise self._failure(f"gave no answer within {self.limit_s:g} s", is_permanent=False) from None
        except httpx.HTTPError as error:
            raise self._failure(
                f"cannot be reached: {str(error) or type(error).__name__}", is_permanent=False
            ) from None
        status = response.status_code
        if status != 200:
            advice = {401: " (set MODEL_KEY)", 404: " (check --model-url and --model)"}.get(status, "")
            is_permanent = status < 500 and status not in (408, 429)
            raise self._failure(f"answered {status}{advice}: {response.text}", is_permanent=is_permanent)
        try:
            message = response.json()["choices"][0]["message"]
            answer = msgspec.convert(message, _Answer)
        except ValueError, LookupError, TypeError, msgspec.ValidationError:
            raise self._failure(f"answered with no chat completion: {response.text}", is_permanent=True) from None
        tool_calls = {"tool_calls": message["tool_calls"]} if answer.tool_calls else {}
        return {**_text(answer.content or ""), **tool_calls}

    async def aclose(self) -> None:
        """See `Model`."""
        await self._http.aclose()

    def _failure(self, what: str, *, is_permanent: bool) -> ModelFailed:
        if self._key:
            what = what.replace(self._key, "[key]")  # some servers quote it
        one_line = " ".join(what.split())[:ERROR_CHARS_MAX]
        return ModelFailed(f"the model at {self._shown_url} {one_line}", is_permanent=is_permanent)


def _is_loopback(host: str) -> bool:
    """Such a host is never asked through a proxy."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
