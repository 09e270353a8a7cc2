"""The rounds of one turn: the model calls tools and reads their results, until it has an answer."""

from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any

from actonce import Context, NonRetryable, QuotaSpent
from actonce.engine.handler import adapter_api
from actonce.loop import answers, notices
from actonce.loop.answers import AnswerType, InvalidAnswer
from actonce.loop.endings import Incomplete
from actonce.loop.history import History, as_json_object, calls_of, without_native
from actonce.loop.model import Request, Send, ask_model
from actonce.loop.refusals import Refused
from actonce.loop.series import MODEL_STEP, NATIVE_STEP, Names, Series
from actonce.loop.stream import Message
from actonce.loop.tools import Tool, call_tool
from actonce.loop.window import Window

LAST_ROUND = "(You can call no more tools in this turn. If work is left, say so.)"
INTERRUPTED = "(This call was interrupted. If its tool acts, it may have acted, so do not repeat that unless asked.)"


def _drop(event: object) -> None:
    """Stand in for `ctx.emit`."""


def _without_stream(ctx: Context) -> Context:
    """Return a context for a model whose words no reader of the task's stream gets."""
    quiet = copy(ctx)
    vars(quiet)["emit"] = _drop
    return quiet


class Rounds:
    """The rounds of one call, in one attempt."""

    def __init__(
        self,
        ctx: Context,
        send: Send,
        history: History,
        *,
        series: Series,
        names: Names,
        chars: int,
        raises: bool,
        is_native: bool,
        is_aside: bool,
        is_in_messenger: bool,
        shown_tools: frozenset[str],
    ) -> None:
        self._ctx = ctx
        self._streaming = _without_stream(ctx) if is_aside else ctx
        """Emits the model's words."""
        self._emit = self._streaming.emit
        """Emits tool calls and notices."""
        self._send = send
        self._calls = history.calls
        self._series = series
        self._names = names
        self._raises = raises
        self._is_native = is_native
        self._is_in_messenger = is_in_messenger
        self._shown_tools = shown_tools
        self._messages: list[Message] = []
        self._window = Window(history, self._messages, chars=chars)
        self._history = history
        self._text_so_far = ""
        """What the model has last said beside its tool calls, unless one has failed or was denied since."""
        self._running_call: dict[str, Any] | None = None
        self._answer_type: AnswerType | None = None
        self._invalid_answers = 0

    async def answer(self, request: Request, tools: Sequence[Tool], max_rounds: int) -> str:
        """Run the model's tool calls until it answers, and store the turn."""
        rounds = 0
        while True:
            said = await self._next_message(rounds, request, is_last=rounds >= max_rounds or not request.may_call)
            if not said.get("tool_calls"):
                self._window.remember()
                return str(said["content"])
            rounds += 1
            if rounds >= max_rounds and not self._raises:  # else its next call shows that it has not finished
                request = replace(request, may_call=False, remark=LAST_ROUND)
            if await self._call_tools(said, tools):
                request = replace(request, may_call=False)

    async def typed_answer(
        self, answer_type: AnswerType, request: Request, tools: Sequence[Tool], max_rounds: int
    ) -> Any:
        """Run the model's tool calls until it gives a valid answer, and store the turn."""
        self._answer_type = answer_type
        self._streaming = _without_stream(self._ctx)  # any text may turn out to be the answer's JSON
        request = replace(request, tools=[*request.tools, answer_type.tool], must_call=True)
        rounds = 0
        must_answer = False
        while True:
            number = rounds + self._invalid_answers
            said = await self._next_message(number, request, is_last=must_answer or rounds >= max_rounds)
            if self._asks_for_work(said):
                rounds += 1
                if await self._call_tools(said, tools):
                    must_answer = True
                    request = replace(request, tools=[answer_type.tool])
                continue
            try:
                answer = answer_type.read(said)
            except InvalidAnswer as error:
                self._invalid_answers += 1
                self._send_back(said, str(error))
                continue
            self._history.rewrite = partial(answer_type.as_remembered, answer=answer)
            self._window.remember()
            return answer.value

    def remember_failure(self) -> None:
        """Keep the tool calls of a call that raises. The handler may go on, and the next model must not repeat them."""
        calls = list(calls_of(self._messages))
        if self._running_call is not None:
            calls.append((self._running_call, {"role": "tool", "content": INTERRUPTED}))
        work: list[Message] = []
        for call, result in calls:
            if self._answer_type is None or not self._answer_type.is_answer(call):
                call["function"]["arguments"] = as_json_object(call["function"]["arguments"])
                work += [{"role": "assistant", "content": "", "tool_calls": [call]}, result]
        self._history.remember_failure(work)

    def _asks_for_work(self, said: Message) -> bool:
        """Whether the model calls any tool but that for its answer."""
        calls = said.get("tool_calls") or []
        if self._answer_type is None:
            return bool(calls)
        return not all(map(self._answer_type.is_answer, calls))

    async def _call_tools(self, said: Message, tools: Sequence[Tool]) -> bool:
        """Run the calls of this message, and return whether the model must answer next."""
        self._series.has_called_tools = True
        if said["content"].strip():
            self._text_so_far = said["content"]
        must_answer = False
        for call in said["tool_calls"]:
            if self._answer_type is not None and self._answer_type.is_answer(call):
                # It would state results that the model has not read.
                self._add_result(call, answers.NOT_ALONE.format(self._answer_type.name))
                continue
            shown_id = f"call-{self._names.prefix}{len(self._messages)}"  # some servers repeat their ids
            self._running_call = call
            result = await call_tool(
                self._ctx,
                call,
                tools,
                self._calls,
                shown_id=shown_id,
                emit=self._emit,
                has_details=call["function"]["name"] in self._shown_tools,
            )
            self._running_call = None
            self._add_result(call, result.text)
            must_answer = must_answer or result.is_last
            if result.failed or result.failed is None:
                self._text_so_far = ""  # it may say that the call has succeeded
            if not (result.failed or self._names.prefix):
                self._series.tools_used_by_first.add(call["function"]["name"])
        return must_answer

    def _add_result(self, call: dict[str, Any], text: str) -> None:
        call["function"]["arguments"] = as_json_object(call["function"]["arguments"])
        self._messages.append({"role": "tool", "tool_call_id": call["id"], "content": text})

    def _send_back(self, said: Message, objection: str) -> None:
        """Tell the model why its answer was not taken."""
        if not said.get("tool_calls"):
            self._messages.append({"role": "user", "content": f"({objection})"})
        for call in said.get("tool_calls") or ():
            self._add_result(call, objection)

    async def _next_message(self, number: int, request: Request, *, is_last: bool) -> Message:
        """Get the model's next message, show it, and add it to the turn."""
        said = await self._recorded(number, request, is_last=is_last)
        is_shown_already = not said.get("tool_calls") and said["content"] == self._text_so_far
        shown = "" if is_shown_already else said["content"]
        self._streaming.emit({"type": "message", "text": shown})  # a replayed step does not stream again
        self._messages.append(said)
        return said

    async def _recorded(self, number: int, request: Request, *, is_last: bool) -> Message:
        """Ask the model in a step. With a key, its result also survives a new prompt.

        PydanticAI's response has a step of its own. After a deploy or a rollback to `client=`, nothing reads that one.
        """
        ctx = self._ctx
        step = self._names.step(MODEL_STEP, number)
        whole: Message = {}

        async def ask() -> Message:
            return without_native(whole) if whole else await self._ask(request, is_last=is_last)

        if self._is_native:
            native_step = self._names.step(NATIVE_STEP, number)
            if not await ctx.has_step(step) or await ctx.has_step(native_step):
                whole = await ctx.step(native_step, ask)
        said: Message = await ctx.step(step, ask)
        return whole if without_native(whole) == said else said

    async def _ask(self, request: Request, *, is_last: bool) -> Message:
        """Return the model's next message, or a notice in its place."""
        try:
            said = await ask_model(self._streaming, self._send, request, self._window)
            return self._checked(said, is_last=is_last)
        except QuotaSpent as error:
            return self._give_up(error, f"*{error}*", raises=self._raises)
        except Incomplete as error:
            return self._give_up(error, error.notice, error.text, raises=self._raises)
        except Refused as error:
            return self._give_up(error, str(error.notice), raises=True)  # a dead letter, which the operator sees

    def _checked(self, said: Message, *, is_last: bool) -> Message:
        """Return the message to record. Raises `Incomplete` in its place, so that an operator's retry asks again."""
        if self._asks_for_work(said):
            if is_last:  # some servers ignore tool_choice
                raise Incomplete(notices.UNFINISHED, reason="it calls tools after a failed one, or beyond max_rounds")
            return said
        if not (said.get("tool_calls") or str(said["content"]).strip()):
            if self._raises or not self._text_so_far:  # a program must not store "Let me look." as its answer
                raise Incomplete(notices.EMPTY)
            return {**said, "content": self._text_so_far}
        if self._answer_type is not None and self._invalid_answers + 1 >= answers.TRIES_MAX:
            try:
                self._answer_type.read(said)
            except InvalidAnswer as error:
                reason = f"{answers.TRIES_MAX} answers did not fit returns=. Of the last, it would be told: {error}"
                raise Incomplete(notices.UNFINISHED, reason=reason) from None
        return said

    def _give_up(self, error: Exception, notice: str, text: str = "", *, raises: bool) -> Message:
        """Make an answer of a notice, or show it and raise. The user must not think that no tool has run."""
        if self._answer_type is not None:
            text = ""  # it may be a part of the answer's JSON
        has_called_tools = self._series.has_called_tools
        if has_called_tools:
            notice = notices.after_tools(notice)
        tells_of_tools = has_called_tools and not text
        if self._is_in_messenger:
            worded = notices.for_messenger(notice, has_called_tools=tells_of_tools)
        elif tells_of_tools:
            worded = f"{notices.TOOLS_RAN} {notice}"
        else:
            worded = notice
        shown = "\n\n".join(filter(None, (text, worded)))
        if not raises:
            return {"role": "assistant", "content": shown}
        self._emit({"type": "message", "text": shown})
        adapter_api.set_notice(self._ctx, notices.for_messenger(notice, has_called_tools=has_called_tools))
        if isinstance(error, NonRetryable):
            raise error
        cure = ""
        if isinstance(error, Incomplete) and self._answer_type is None:
            cure = '; with on_incomplete="notice", run_turn returns what the model has to say, or a notice'
        raise NonRetryable(f"{error}{cure}") from error.__cause__
