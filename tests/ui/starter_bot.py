"""A bot with the options of the starter's, whose answers are scripted."""

import asyncio
import json
import os

import httpx

from actonce import Agent, Context, FileSink

CODE = 'def area(radius: float) -> float:\n    """Of a circle."""\n    return 3.14159 * radius**2  # in $a$ units'
LESSON = f"""\
The area grows with the **square** of the radius $r$:

\\[
A = \\pi r^2 = \\int_0^r 2 \\pi \\vec{{x}} \\, dx
\\]

```python
{CODE}
```

| Cake | Price |
|---|---|
| 20 cm | $5 |
| 30 cm | $10 |"""
MARKUP = '<img src=/leak onerror="window.ran=1"><script>window.ran=1</script> ![x](/leak) [y](javascript:window.ran=1)'
HOSTILE = rf"""{MARKUP}

$\href{{javascript:window.ran=1}}{{a}}$ $\url{{/leak}}$ $\includegraphics[height=1em]{{/leak}}$
$\htmlStyle{{background:url(/leak)}}{{b}}$ $\color{{url(/leak)}}c$ $\def\a{{\a\a}}\a$ $\oops{{{MARKUP}}}$

```html
{MARKUP}
```

```"><img/src=/leak>
x
```

```constructor
x
```

<formula tex="x"> <formula:99>"""
TRANSFER = {"to": {"name": "Ada Lovelace", "iban": "DE02 1203"}, "euros": 40, "note": "Two cakes,\nwith thanks"}


def tool(number, name, arguments=None, **outcome):
    call = {"id": str(number), "name": name}
    shown = {} if arguments is None else {"arguments": json.dumps(arguments)}
    return [{"type": "tool_call", **call, **shown}, {"type": "tool_result", **call, **outcome}]


def reasoning(text):
    return {"type": "reasoning", "text": text}


EVENTS = {
    "Which cake is the better deal?": [
        reasoning("I need the **prices** first, and then each area."),
        *tool(1, "find_cakes", {"shape": "round"}, result='[{"cm": 20, "price": 5}, {"cm": 30, "price": 10}]'),
        *tool(2, "read_profile"),
        *tool(3, "check_stock", failed=True, result="the warehouse is closed"),
        LESSON,
    ],
    "hostile": [
        reasoning(HOSTILE),
        *tool(1, MARKUP, {MARKUP: MARKUP}, result=json.dumps([MARKUP])),
        *tool(2, "broken", failed=True, result=MARKUP),
        HOSTILE,
    ],
    "nested": [">" * 5000 + " deep"],
}
# As the adapters emit them: LangGraph's has no id, and a call before it may lack the arguments.
_CALL = {"id": "1", "name": "transfer"}
_ARGUMENTS = {"arguments": json.dumps(TRANSFER)}
APPROVALS = {
    "langgraph": [{"type": "approval", "name": "transfer", **_ARGUMENTS}],
    "openai": [{"type": "tool_call", **_CALL}, {"type": "approval", **_CALL, **_ARGUMENTS}],
    "pydantic": [{"type": "tool_call", **_CALL, **_ARGUMENTS}, {"type": "approval", **_CALL, **_ARGUMENTS}],
    "long number": [{"type": "approval", "name": "close", "arguments": '{"account": 9007199254740993}'}],
    "Buy a coffee": [{"type": "approval", "name": "buy", "question": "Buy one coffee for €3.50?"}],
}

HISTORY = os.environ.get("HISTORY", "client")

agent = Agent("assistant")
agent.chat(
    "reply",
    history=HISTORY,
    manage=True,
    show_reasoning=True,
    pass_turn_ids=HISTORY == "client",
    pass_page_data=True,
    interrupt_approvals=True,
)
agent.sink("orders", FileSink("orders.jsonl"))


@agent.task("reply", conversation=lambda message: message["chat"])
async def reply(ctx: Context, message: dict) -> str:
    text = message["text"]
    for event in EVENTS.get(text) or APPROVALS.get(text, ()):
        ctx.emit(event)
    if text in EVENTS:
        return EVENTS[text][-1]
    if text in APPROVALS and await ctx.wait_for("approval") is not True:
        return "Nothing was bought."
    if text in APPROVALS or text.startswith("unasked"):
        await ctx.post("orders", {"item": "coffee"})
        if text == "unasked, and failing":
            raise ValueError(text)
        return "One coffee is ordered."
    if text.startswith("say "):
        return text.removeprefix("say ")
    if text == "endless":
        await ctx.step("stream", stream, ctx)
    zone = message["page"]["body"].get("timeZone")
    return f"{text}: message {len(message.get('messages', ()))} from {zone}, answer {await ctx.uuid()}"


async def stream(ctx: Context) -> None:
    """Write ten lessons, and ten more when the test lets it go on. It never ends."""
    ctx.emit(f"{LESSON}\n\n" * 10)
    async with httpx.AsyncClient(trust_env=False, timeout=None) as client:
        await client.post(f"{os.environ['CALLS_URL']}/more", json={})
    ctx.emit(f"{LESSON}\n\n" * 10)
    await asyncio.Event().wait()
