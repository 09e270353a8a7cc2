"""The agent that `actonce demo --chat` runs: a shop's support bot, which looks orders up and refunds them if approved.

Environment: ACTONCE_DEMO_FEED, the URL of the feed; ACTONCE_DEMO_SERVICES_PORT, the port of `Services`.
"""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass
from typing import Any

import actonce
from actonce import Agent, Context, Effect, HttpSink, NonRetryable, Step, WaitTimeout
from actonce.lab.demo.chat import habits
from actonce.lab.demo.chat.protocol import (
    HISTORY_TURNS,
    MODEL_LIMIT_S,
    PROMPT_CHARS_MAX,
    SERVICES_PORT,
    Caller,
    ChatMessage,
)
from actonce.lab.wire import Unreached, Wire

FEED = os.environ.get("ACTONCE_DEMO_FEED", "http://127.0.0.1:7430")
PORT = int(os.environ.get(SERVICES_PORT, "7431"))
DESK = f"http://127.0.0.1:{PORT}"
PUBLISH_TIMEOUT_S = 1.0
REFUND_TIMEOUT_S = 3.0
Place = tuple[str, int]
"""A turn, and the number of a step in it."""
ROUNDS_MAX = 4
"""Model calls in one turn."""
SYSTEM = {"role": "system", "content": "You are the support agent of a shop. Answer in one short sentence."}
ORDER = {"type": "object", "properties": {"order": {"type": "integer"}}, "required": ["order"]}
TOOLS = [
    {"type": "function", "function": {"name": name, "description": description, "parameters": ORDER}}
    for name, description in (("look_up", "Get the state and price of an order."), ("refund", "Refund an order."))
]

agent = Agent("demo")
for sink_name, posts in (("room", f"{FEED}/posts"), ("desk", f"{DESK}/posts")):
    lookup = posts + "?key={key}"
    # Both services record a post as it arrives, so their lookups do not lag.
    sink = HttpSink(posts, lookup_url=lookup, lookup_lag_s=0, quote_key=True, timeout_s=PUBLISH_TIMEOUT_S)
    agent.sink(sink_name, sink)
habits.declare(agent)


@dataclass(frozen=True, slots=True)
class UserMessage:
    """The payload of a turn."""

    id: str
    chat: str
    text: str


@agent.task("reply", conversation=lambda message: message.chat, retries=5)
async def reply(ctx: Context, message: UserMessage) -> str:
    """Answer one message. The next one of its chat waits until this has ended."""
    history = ctx.conversation.list("turns")
    earlier = [one for turn in history.last(HISTORY_TURNS) for one in turn]
    turn = Turn(ctx, message)
    text = await turn.answer(earlier)
    await ctx.post("room", {"to": message.id, "chat": message.chat, "text": text, "after_steps": turn.steps})
    history.append(turn.messages)
    return text


class Turn:
    """The loop of model and tool calls that answers one message."""

    def __init__(self, ctx: Context, message: UserMessage) -> None:
        self._ctx = ctx
        self._id = message.id
        self.messages: list[ChatMessage] = [{"role": "user", "content": message.text[:PROMPT_CHARS_MAX]}]
        self.steps = 0

    async def answer(self, earlier: list[ChatMessage]) -> str:
        """Call the model, and the tools that it asks for, until it answers with text."""
        ctx = self._ctx
        for _ in range(ROUNDS_MAX):
            request = {"messages": [SYSTEM, *earlier, *self.messages], "tools": TOOLS}
            answer = await ctx.step(Step("model", retries=2), call, ctx, "/model", self._next_step(), request)
            self.messages.append(answer)
            if not answer.get("tool_calls"):
                return str(answer["content"])
            for tool_call in answer["tool_calls"]:
                result = await self._run_tool(tool_call["function"]["name"], tool_call["function"]["arguments"])
                self.messages.append({"role": "tool", "tool_call_id": tool_call["id"], "content": json.dumps(result)})
        text = "Sorry, I could not finish that."
        self.messages.append({"role": "assistant", "content": text})
        return text

    async def _run_tool(self, name: str, arguments: str) -> dict[str, Any]:
        """A mistake of the model is a result, so that it can correct itself."""
        try:
            order = int(json.loads(arguments)["order"])
        except ValueError, TypeError, KeyError, OverflowError:
            return {"error": 'the arguments must be {"order": INTEGER}'}
        if not 0 <= order < 10**9:
            return {"error": "there is no such order"}
        match name:
            case "look_up":
                ctx = self._ctx
                ctx.emit(f"looks up order {order}")
                return dict(await ctx.step("look_up", call, ctx, "/orders", self._next_step(), {"order": order}))
            case "refund":
                return await self._refund(order)
        return {"error": f"there is no tool {name!r}"}

    async def _refund(self, order: int) -> dict[str, Any]:
        ctx = self._ctx
        signal = f"approval:{len(self.messages)}"
        question = {"turn": self._id, "task": ctx.task, "signal": signal, "order": order, "after_steps": self.steps}
        await ctx.post("desk", question)
        ctx.emit(f"waits for an approval to refund order {order}")
        try:
            is_approved = await ctx.wait_for(signal, timeout="10m", returns=bool)
        except WaitTimeout:
            is_approved = False
        if not is_approved:
            return {"order": order, "refunded": False}
        # The shop deduplicates by idempotency key, as payment APIs do. So a refund in doubt is resent at once.
        effect = Effect("refund", dedupe_window="24h", dedupe_concurrent=True, timeout=REFUND_TIMEOUT_S)
        paid: dict[str, Any] = await ctx.effect(effect, pay, ctx, self._next_step(), order, signal)
        return paid

    def _next_step(self) -> Place:
        place = (self._id, self.steps)
        self.steps += 1
        return place


async def pay(ctx: Context, place: Place, order: int, approval: str) -> dict[str, Any]:
    """Refund an order."""
    request = {"order": order, "approval": approval, "key": actonce.idempotency_key()}
    try:
        return await call(ctx, "/refunds", place, request)
    except Unreached as error:
        raise actonce.SinkUnknown(str(error)) from error


async def call(ctx: Context, path: str, place: Place, request: dict[str, Any]) -> dict[str, Any]:
    """Call the model or the shop.

    Raises:
        Unreached: it failed, and may work later.
        NonRetryable: it refused this request.
    """
    turn, step = place
    caller = Caller(turn=turn, step=step, fence=ctx.fence)  # a takeover changes the fence, so it is no argument
    wire = Wire(PORT)
    body = {"caller": asdict(caller), "request": request}
    try:
        status, answer = await wire.ask("POST", path, body, limit_s=2 * MODEL_LIMIT_S)
    finally:
        wire.close()
    if status != 200:
        raise (NonRetryable if status < 500 else Unreached)(answer["error"])
    return dict(answer)
