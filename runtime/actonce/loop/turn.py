"""`run_turn`: checks its arguments, and chooses the model and the history for the rounds of one turn."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Literal, Protocol, TypedDict, Unpack, overload

from openai import APIError, AsyncOpenAI

from actonce import ConfigError, Context
from actonce.core.durations import Duration
from actonce.core.naming import parse_duration_s
from actonce.engine.handler import adapter_api
from actonce.loop import compatible
from actonce.loop.answers import AnswerType
from actonce.loop.history import Exchange, History, without_photos
from actonce.loop.model import Request, Send
from actonce.loop.names import accepted_names
from actonce.loop.refusals import Refused, notice_for
from actonce.loop.rounds import Rounds
from actonce.loop.series import Purpose, series_of
from actonce.loop.stream import Message
from actonce.loop.tools import Tool, describe_all

StandIn = Callable[[Context, list[Message]], Awaitable[Message]]

OWN_FIELDS = ("model", "messages", "stream", "tools", "n")


class PydanticModel(Protocol):
    """A `pydantic_ai.models.Model`. That library is imported only if a program uses it."""

    @property
    def model_id(self) -> str:
        """Its provider and its name."""


class _Options(TypedDict, total=False):
    """The arguments of `run_turn` that have no bearing on the type of its result."""

    client: AsyncOpenAI | StandIn | None
    tools: Sequence[Tool]
    tool_details: bool | Sequence[Tool]
    quota: str | None
    context_chars: int
    max_rounds: int
    max_silence: Duration | None
    extra_body: Mapping[str, Any] | None
    on_incomplete: Literal["notice", "raise"] | None
    aside: bool


@overload
async def run_turn(
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    model: str | PydanticModel,
    prompt: str,
    **options: Unpack[_Options],
) -> str: ...


@overload
async def run_turn[Answer](
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    returns: type[Answer],
    model: str | PydanticModel,
    prompt: str,
    **options: Unpack[_Options],
) -> Answer: ...


@overload
async def run_turn(
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    returns: object,
    model: str | PydanticModel,
    prompt: str,
    **options: Unpack[_Options],
) -> Any: ...


async def run_turn(
    ctx: Context,
    message: str | Mapping[str, Any],
    *,
    client: AsyncOpenAI | StandIn | None = None,
    model: str | PydanticModel,
    prompt: str,
    tools: Sequence[Tool] = (),
    tool_details: bool | Sequence[Tool] = False,
    quota: str | None = None,
    context_chars: int = 200_000,
    max_rounds: int = 10,
    max_silence: Duration | None = 45,
    extra_body: Mapping[str, Any] | None = None,
    on_incomplete: Literal["notice", "raise"] | None = None,
    returns: Any = None,
    aside: bool = False,
) -> Any:
    """Stream the model's answer to a message, and return it. Call it in an async handler.

    Args:
        message: a text, or the payload of a chat. Unless that holds the earlier "messages", they are kept in the task's
            conversation, if it has one. In a messenger's group, the model also reads each sender's user id, once a
            second person has written.
        client: for any server with OpenAI's chat completions. In tests, it can be an async function that fakes the
            model. That gets the context and the chat's messages, and returns the next message. With `returns`, its
            content can be the answer as JSON, or `{"value": ...}` for a type without fields, such as a `Literal`.
        model: the model's name for that client, or else a model of PydanticAI, such as an `AnthropicModel`.
        prompt: the system prompt.
        tools: async functions that take the context, and then annotated arguments. The model reads their docstrings. A
            tool returns text, or data that becomes JSON, of which the model gets 20,000 characters. A wrong or unknown
            argument goes back to the model, and the tool does not run.
        tool_details: the tools whose arguments, results and error texts a chat shows its user, or True for all. By
            default it shows only their names, and the arguments of a call that the user is asked to approve.
        quota: the name of a quota that counts the model's requests, including the client's own retries, and the tokens
            that the provider reports.
        context_chars: the most characters that the model gets of the message and the earlier turns. Old tool results
            are shortened first. Then the older half of the chat is left out, and a note tells the model so, and which
            tools it called there. Most requests thus start like the one before, so that providers can cache them.
        max_rounds: after so many rounds of tool calls, the model must answer.
        max_silence: how long a member of a `FallbackModel` may send nothing, at the start of its answer or within it,
            until the next is asked. That includes the SDK's own retries. None is no limit.
        extra_body: further fields for the requests of `client`, such as `{"max_tokens": 500}`. The loop asks for token
            usage in `stream_options`. Until the server has once accepted that field, the request after an error goes
            without it, and its tokens may not be counted. `{"stream_options": None}` always leaves it out.
        on_incomplete: what a cut, missing or unfinished answer does. "notice" returns what there is, with a notice for
            the user. It is the default in the kind of a served chat or of a channel. "raise" raises `NonRetryable`, and
            is the default for an aside and in any other kind, even if that has a conversation.
            This also covers a message that is too long, a spent daily limit, and a model that still calls tools after
            `max_rounds`. With "notice", the model is asked to sum up after its last round. If its last message is
            empty, the turn returns the text that came with its tool calls, unless one of them has failed.
        returns: the answer's type. It can be any that Pydantic validates, such as a model, a dataclass, a list or a
            `Literal`.
        aside: this call neither reads nor writes the conversation, and streams nothing, as suits a classifier. Asides
            without tools may run at the same time. The `approve` of an aside's tool still asks.

    A finished tool call never runs again, so a deploy may change or remove its tool. Its writes to memory are kept, and
    count as the handler's own do. Its changes to Python variables are not kept, and a strict test fails if a side
    effect follows one.

    With `returns`, the model may use its tools first, and then answers by calling the tool `final_answer`. If one of
    your tools has that name, it is `final_answer_2`. An invalid answer goes back to the model with its errors, and an
    unknown key is an error unless its type has `extra="allow"`. The third invalid answer raises `NonRetryable`, and so
    does a cut or missing one: a notice never takes the place of the object. A conversation stores the answer as JSON.
    The stream shows the tool calls and the notice of a failure, but none of the model's words.

    With a `FallbackModel`, a `fallback_on` of your own still decides which errors lead to the next model. Readers of
    the stream get a reset, which takes back the words of a broken answer. A model that has hung or broken off is left
    out of the turn's later rounds, and the next turn tries it again. `max_silence` applies only while there is another
    model to ask. Once the others have failed too, a model gets six times as long, and then the silent ones are asked
    again with more time. If all are down, the turn waits for the one with the shortest `Retry-After`. It fails at once
    only if all refuse.

    If a provider's refusal of a chat may be a stray one, the loop repeats the request before it asks with less.

    Raises:
        ConfigError: an argument is invalid, or this call cannot run beside another.
        NonRetryable: the provider refuses the key or the message, no answer fits `returns`, or `on_incomplete` says so.
    """
    if not isinstance(ctx, Context):
        raise ConfigError("run_turn takes the context of an async handler first")
    for name, number in (("context_chars", context_chars), ("max_rounds", max_rounds)):
        if type(number) is not int or number < 1:
            raise ConfigError(f"{name} must be a whole number from 1, not {number!r}")
    if on_incomplete not in (None, "notice", "raise"):
        raise ConfigError(f'on_incomplete must be "notice" or "raise", not {on_incomplete!r}')
    adapter_api.pass_on(ctx, message)
    shown_tools = _names_of_shown(tool_details, tools)
    send = _sender(client, model, {} if extra_body is None else extra_body, max_silence)
    described = describe_all(tools)
    tool_names = [tool["function"]["name"] for tool in described]
    answer_type = None if returns in (None, str) else _answer_type(returns, tool_names, on_incomplete)
    series = series_of(ctx)
    series.begin(ctx, has_tools=bool(tools), is_aside=aside)
    try:
        with adapter_api.answering(ctx):
            model_name = model if isinstance(model, str) else getattr(model, "model_id", "")
            earlier = None if aside else series.earlier
            history = History(ctx, message, model=model_name, earlier=earlier, failed=series.failed)
            text = without_photos(history.new)["content"]
            purpose = Purpose(prompt, model_name, tool_names, answer_type.schema if answer_type else None)
            names = await series.name(ctx, text, purpose=purpose, is_aside=aside)
            sender = await adapter_api.channel_sender(ctx)
            if sender is not None:
                history.set_sender(sender.user)
            await history.recall_unfinished()
            # Only in a chat does the answer go to the person for whom a notice is written.
            has_user = sender is not None or adapter_api.is_turn(ctx, of_chat=True)
            is_in_chat = has_user and history.conversation is not None
            raises = not is_in_chat if on_incomplete is None else on_incomplete == "raise"
            rounds = Rounds(
                ctx,
                send,
                history,
                series=series,
                names=names,
                chars=context_chars,
                raises=raises or answer_type is not None,
                is_native=client is None,
                is_aside=aside,
                is_in_messenger=sender is not None,
                shown_tools=shown_tools,
            )
            request = Request(prompt=prompt, tools=described, quota=quota, zone=history.zone)
            try:
                if answer_type is None:
                    return await rounds.answer(request, tools, max_rounds)
                return await rounds.typed_answer(answer_type, request, tools, max_rounds)
            except GeneratorExit:  # the attempt is over, and its context must not be used
                raise
            except BaseException:  # the handler may catch a cancellation too, as a timeout
                rounds.remember_failure()
                raise
    finally:
        series.end()


def _answer_type(returns: Any, tool_names: list[str], on_incomplete: str | None) -> AnswerType:
    """Check that a typed answer fits the other arguments. Raises `ConfigError`."""
    if on_incomplete == "notice":
        raise ConfigError('a notice cannot stand for a typed answer: leave out on_incomplete="notice"')
    return AnswerType(returns, tool_names)


def _names_of_shown(tool_details: object, tools: Sequence[Tool]) -> frozenset[str]:
    if isinstance(tool_details, bool):
        tool_details = tools if tool_details else ()
    if not isinstance(tool_details, Sequence) or not all(map(callable, tool_details)):
        raise ConfigError(f"tool_details must be True, False or a list of tools, not {tool_details!r:.80}")
    shown = {tool.__name__ for tool in tool_details}
    known_to_model = accepted_names([tool.__name__ for tool in tools])
    return frozenset(shown | {known_to_model.get(name, name) for name in shown})


def _sender(
    client: AsyncOpenAI | StandIn | None, model: str | PydanticModel, fields: object, max_silence: Duration | None
) -> Send:
    """Choose how requests are sent. Raises `ConfigError`."""
    silence_s = None if max_silence is None else parse_duration_s(max_silence, name="max_silence")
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

    return native.sender(model, silence_s)


async def _ask_stand_in(
    client: StandIn, ctx: Context, _: Request, earlier: list[Message], current: Exchange
) -> Message:
    try:
        said = await client(ctx, earlier + current)
    except APIError as error:
        raise Refused(error, notice_for(error)) from error
    return {"role": "assistant", **said, "content": said.get("content") or ""}
