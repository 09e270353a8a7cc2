"""One turn: the model calls tools and reads their results, until it has an answer."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Literal, Protocol
from weakref import WeakSet

from openai import APIError, AsyncOpenAI

from actonce import ConfigError, Context, NonRetryable, QuotaSpent, Step
from actonce.loop import compatible, notices
from actonce.loop.endings import Incomplete
from actonce.loop.history import Exchange, History, as_json_object, without_native
from actonce.loop.model import Request, Send, ask_model
from actonce.loop.refusals import Refused, notice_for
from actonce.loop.stream import Message
from actonce.loop.tools import Tool, call_tool, describe_all
from actonce.loop.window import Window

StandIn = Callable[[Context, list[Message]], Awaitable[Message]]

OWN_FIELDS = ("model", "messages", "stream", "tools", "n")
LAST_ROUND = "(You can call no more tools in this turn. If work is left, say so.)"

_begun: WeakSet[Context] = WeakSet()
"""The attempts that have called `run_turn`. A second loop could take the first one's steps in a replay."""


class PydanticModel(Protocol):
    """A `pydantic_ai.models.Model`. That library is imported only if a program uses it."""

    @property
    def model_id(self) -> str:
        """Its provider and its name."""


async def run_turn(
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    client: AsyncOpenAI | StandIn | None = None,
    model: str | PydanticModel,
    prompt: str,
    tools: Sequence[Tool] = (),
    quota: str | None = None,
    context_chars: int = 200_000,
    max_rounds: int = 10,
    extra_body: Mapping[str, Any] | None = None,
    on_incomplete: Literal["notice", "raise"] | None = None,
) -> str:
    """Stream the model's answer to a message, and return its text. Call it once in an async handler.

    Args:
        message: a text, or the payload of a chat. Unless that holds the earlier "messages", they are kept in the task's
            conversation, if it has one.
        client: for any server with OpenAI's chat completions. In tests, an async function can stand in. It gets the
            context and the chat's messages, and returns the next message.
        model: the model's name for that client, or else a model of PydanticAI, such as an `AnthropicModel`.
        prompt: the system prompt.
        tools: async functions that take the context, and then annotated arguments. The model reads their docstrings.
        quota: the name of a quota that counts the model's requests.
        context_chars: the most characters that the model gets of the message and the earlier turns. Old tool results
            are shortened first, and then the oldest messages are left out.
        max_rounds: after so many rounds of tool calls, the model must answer.
        extra_body: further fields for the requests of `client`, such as `{"max_tokens": 500}`.
        on_incomplete: what a cut, missing or unfinished answer does. "notice" returns what there is, with a notice for
            the user, and is the default in a conversation. "raise" is the default elsewhere.

    Raises:
        ConfigError: an argument is invalid, or the handler has called this before.
        NonRetryable: the provider refuses the key or the message, or `on_incomplete` says so.
    """
    if not isinstance(ctx, Context):
        raise ConfigError("run_turn takes the context of an async handler first")
    for name, number in (("context_chars", context_chars), ("max_rounds", max_rounds)):
        if type(number) is not int or number < 1:
            raise ConfigError(f"{name} must be a whole number from 1, not {number!r}")
    if on_incomplete not in (None, "notice", "raise"):
        raise ConfigError(f'on_incomplete must be "notice" or "raise", not {on_incomplete!r}')
    send = _sender(client, model, {} if extra_body is None else extra_body)
    if ctx in _begun:
        raise ConfigError(
            "a task can call run_turn only once. For a spare model, pass a FallbackModel of PydanticAI. "
            "For other work, start a task with ctx.spawn"
        )
    _begun.add(ctx)
    with ctx._answering():
        history = History(ctx, message, model=model if isinstance(model, str) else getattr(model, "model_id", ""))
        request = Request(prompt=prompt, tools=describe_all(tools), quota=quota, zone=history.zone)
        raises = history.conversation is None if on_incomplete is None else on_incomplete == "raise"
        await history.recall_unfinished()
        turn = _Turn(ctx, send, history, chars=context_chars, raises=raises, is_native=client is None)
        return await turn.answer(request, tools, max_rounds)


def _sender(client: AsyncOpenAI | StandIn | None, model: str | PydanticModel, fields: object) -> Send:
    """Choose how requests are sent. Raises `ConfigError`."""
    if not isinstance(fields, Mapping) or fields.keys() & OWN_FIELDS:
        raise ConfigError(f"extra_body must be a dict without the keys {', '.join(OWN_FIELDS)}")
    if isinstance(client, AsyncOpenAI):
        if hasattr(model, "model_id"):
            raise ConfigError("a model of PydanticAI has its own client: leave out client=")
        return partial(compatible.send, client, {"model": model, **fields})
    if callable(client):
        return partial(_ask_stand_in, client)
    if client is not None:
        raise ConfigError(f"client must be an openai.AsyncOpenAI, not {type(client).__name__}")
    if not hasattr(model, "model_id"):
        raise ConfigError("pass client=AsyncOpenAI() with a model's name, or a model object of PydanticAI")
    if fields:
        raise ConfigError("extra_body is for client=: give a model of PydanticAI its own settings=")
    from actonce.loop import native

    return partial(native.send, model)


async def _ask_stand_in(
    client: StandIn, ctx: Context, _: Request, earlier: list[Message], current: Exchange
) -> Message:
    try:
        said = await client(ctx, earlier + current)
    except APIError as error:
        raise Refused(error, notice_for(error)) from error
    return {"role": "assistant", **said, "content": said.get("content") or ""}


class _Turn:
    """The rounds of one attempt."""

    def __init__(
        self, ctx: Context, send: Send, history: History, *, chars: int, raises: bool, is_native: bool
    ) -> None:
        self._ctx = ctx
        self._send = send
        self._calls = history.calls
        self._raises = raises
        self._is_native = is_native
        self._messages: list[Message] = []
        self._window = Window(history, self._messages, chars=chars)

    async def answer(self, request: Request, tools: Sequence[Tool], max_rounds: int) -> str:
        """Run the model's tool calls until it answers, and store the turn."""
        rounds = 0
        while True:
            said = await self._recorded(rounds, request, is_last=rounds >= max_rounds or not request.may_call)
            self._ctx.emit({"type": "message", "text": said["content"]})  # a replayed step does not stream again
            self._messages.append(said)
            if not said.get("tool_calls"):
                self._window.remember()
                return str(said["content"])
            rounds += 1
            if rounds >= max_rounds and not self._raises:  # else its next call shows that it has not finished
                request = replace(request, may_call=False, remark=LAST_ROUND)
            for call in said["tool_calls"]:
                shown_id = f"call-{len(self._messages)}"  # some servers repeat their ids
                result = await call_tool(self._ctx, call, tools, self._calls, shown_id=shown_id)
                call["function"]["arguments"] = as_json_object(call["function"]["arguments"])
                self._messages.append({"role": "tool", "tool_call_id": call["id"], "content": result.text})
                if result.is_last:
                    request = replace(request, may_call=False)

    async def _recorded(self, number: int, request: Request, *, is_last: bool) -> Message:
        """Ask the model in a step. With a key, its result also survives a new prompt.

        PydanticAI's response has a step of its own. After a deploy or a rollback to `client=`, nothing reads that one.
        """
        ctx = self._ctx
        step = Step("model", key=number)
        whole: Message = {}

        async def ask() -> Message:
            return without_native(whole) if whole else await self._ask(request, is_last=is_last)

        if self._is_native:
            native_step = Step("model response", key=number)
            if not await ctx.has_step(step) or await ctx.has_step(native_step):
                whole = await ctx.step(native_step, ask)
        said: Message = await ctx.step(step, ask)
        return whole if without_native(whole) == said else said

    async def _ask(self, request: Request, *, is_last: bool) -> Message:
        """Return the model's next message, or a notice in its place."""
        try:
            said = await ask_model(self._ctx, self._send, request, self._window)
            if said.get("tool_calls") and is_last:  # some servers ignore tool_choice
                raise Incomplete(notices.UNFINISHED, reason="it calls tools after a failed one, or beyond max_rounds")
            if not (said.get("tool_calls") or str(said["content"]).strip()):
                raise Incomplete(notices.EMPTY)
        except QuotaSpent as error:
            return self._give_up(error, f"*{error}*", raises=self._raises)
        except Incomplete as error:
            return self._give_up(error, error.notice, error.text, raises=self._raises)
        except Refused as error:
            return self._give_up(error, str(error.notice), raises=True)  # a dead letter, which the operator sees
        return said

    def _give_up(self, error: Exception, notice: str, text: str = "", *, raises: bool) -> Message:
        """Make an answer of a notice, or show it and raise. The user must not think that no tool has run."""
        shown = "\n\n".join(filter(None, (text, notice)))
        if self._messages and not text:
            shown = f"{notices.TOOLS_RAN} {shown}"
        if not raises:
            return {"role": "assistant", "content": shown}
        self._ctx.emit({"type": "message", "text": shown})
        self._ctx._set_notice(f"{notice} {notices.PARTLY_DONE}" if self._messages else notice)
        if isinstance(error, NonRetryable):
            raise error
        raise NonRetryable(str(error)) from error.__cause__
