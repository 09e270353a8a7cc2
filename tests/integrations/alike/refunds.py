"""A chat that refunds two invoices, with each of the four loops, on a simulated mesh.

Every loop reaches the provider through OpenAI's real client, so the tests read the requests as they were sent.
"""

import asyncio
import json
from contextlib import suppress

from tests.agents import new_agent
from tests.marks import require
from tests.runtime.harness import Lab
from tests.simulation.chats.chatting import SETTINGS, User
from tests.simulation.chats.ui_pages import Page, reopen

import actonce
from actonce.integrations.effects import effect

PROMPT = "You refund invoices."
REQUEST = "Refund invoices 1 and 2"
POINTS = ("model 1", "card 1", "card 2", "sending 1", "refunded 1", "sending 2", "refunded 2", "model 2")
TIMEOUT_S = 8


def own_loop(desk):
    loop = require("actonce.loop")

    async def refund(ctx, invoice: int) -> str:
        """Refund an invoice."""
        if not await loop.approve(ctx, f"Refund invoice {invoice}?"):
            return "Declined."
        return await ctx.effect(actonce.Effect("refund", lookup=desk.look_up, timeout=TIMEOUT_S), desk.refund, invoice)

    async def answer(ctx, message):
        return await loop.run_turn(ctx, message, client=desk.client, model="m", prompt=PROMPT, tools=[refund])

    return answer


def langgraph(desk):
    agents = require("langchain.agents")
    review = agents.middleware.HumanInTheLoopMiddleware({"refund": True})
    return answer_of_graph(
        agents.create_agent(chat_model(desk), [desk.tool()], system_prompt=PROMPT, middleware=[review])
    )


def chat_model(desk):
    clients = {"client": object(), "root_async_client": desk.client, "async_client": desk.client.chat.completions}
    return require("langchain_openai").ChatOpenAI(model="m", api_key="none", **clients)


def answer_of_graph(compiled):
    graph = require("actonce.integrations.langgraph").durable(compiled, reads=["read_page"], stream=True, approve=True)

    async def answer(ctx, message):
        return (await graph.ainvoke({"messages": [("user", message["text"])]}))["messages"][-1].text

    return answer


def openai_agents(desk):
    agents = require("agents")
    adapter = require("actonce.integrations.openai_agents")
    tool = agents.function_tool(desk.tool(), needs_approval=True)
    model = agents.OpenAIChatCompletionsModel("m", desk.client)
    assistant = agents.Agent("desk", instructions=PROMPT, model=model, tools=[tool])
    options = {"session": adapter.ConversationSession(), "run_config": agents.RunConfig(tracing_disabled=True)}

    async def answer(ctx, message):
        return (await adapter.run(assistant, message["text"], stream=True, **options)).final_output

    return answer


def pydantic_ai(desk):
    ai = require("pydantic_ai")
    adapter = require("actonce.integrations.pydantic_ai")
    provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=desk.client)
    assistant = ai.Agent(
        require("pydantic_ai.models.openai").OpenAIChatModel("m", provider=provider),
        system_prompt=PROMPT,
        tools=[ai.Tool(desk.tool(), requires_approval=True)],
        capabilities=[adapter.ActonceDurability(history=True, stream=True, approvals=True)],
    )

    async def answer(ctx, message):
        return (await assistant.run(message["text"])).output

    return answer


ADAPTERS = [langgraph, openai_agents, pydantic_ai]
LOOPS = [own_loop, *ADAPTERS]


class Desk:
    """The provider, a bank that keeps duplicates, and a user. The first turn is held at one of `POINTS`."""

    def __init__(self, loop, point, invoices=(1, 2)):
        self.loop = loop
        self.point = point
        self.invoices = invoices
        self.reached = asyncio.Event()
        self.goes_on = asyncio.Event()
        self.breaks = asyncio.Event()
        """Makes the first turn's handler fail, wherever it is."""
        self.refunds = []
        self.receipts = {}
        self.approved = []
        self.requests = []
        self._reading = []
        self._http = require("httpx2")
        http = self._http.AsyncClient(transport=self._http.MockTransport(self._complete))
        self.client = require("openai").AsyncOpenAI(api_key="none", base_url="http://127.0.0.1/v1", http_client=http)

    async def _pass(self, point):
        if point == self.point:
            self.reached.set()
            await self.goes_on.wait()

    # The bank

    async def refund(self, invoice):
        await asyncio.sleep(invoice / 10)
        await self._pass(f"sending {invoice}")
        self.refunds.append(invoice)
        self.receipts[actonce.idempotency_key()] = f"R-{invoice}"
        await self._pass(f"refunded {invoice}")
        return f"R-{invoice}"

    async def look_up(self, key):
        await self.goes_on.wait()
        return self.receipts.get(key)

    def tool(self, asks=lambda invoice: True):
        @effect(lookup=self.look_up, timeout=TIMEOUT_S)
        async def refund(invoice: int) -> str:
            """Refund an invoice."""
            return await self.refund(invoice) if asks(invoice) else "Declined."

        return refund

    # The provider

    async def _complete(self, request):
        messages = json.loads(request.content)["messages"]
        self.requests.append(messages)
        delta, reason = {"content": "Fine."}, "stop"
        if messages[-1]["role"] == "tool":
            await self._pass("model 2")
        elif REQUEST in str(messages[-1]):
            await self._pass("model 1")
            wanted = enumerate({"name": "refund", "arguments": json.dumps({"invoice": n})} for n in self.invoices)
            calls = [{"index": n, "id": f"c{n}", "type": "function", "function": one} for n, one in wanted]
            delta, reason = {"tool_calls": calls}, "tool_calls"
        choice = {"index": 0, "delta": {"role": "assistant", **delta}, "finish_reason": reason}
        chunk = {"id": f"r{len(self.requests)}", "object": "chat.completion.chunk", "created": 1, "model": "m"}
        text = f"data: {json.dumps(chunk | {'choices': [choice]})}\n\ndata: [DONE]\n\n"
        return self._http.Response(200, text=text, headers={"content-type": "text/event-stream"})

    def told(self):
        """List the invoice and the result of each call in the latest request."""
        messages = self.requests[-1]
        calls = [call for one in messages for call in one.get("tool_calls") or ()]
        results = {one["tool_call_id"]: one["content"] for one in messages if one["role"] == "tool"}
        assert sorted(call["id"] for call in calls) == sorted(results), "a provider would refuse this request"
        return [(json.loads(call["function"]["arguments"])["invoice"], results[call["id"]]) for call in calls]

    # The agent

    def _agent(self):
        answer = self.loop(self)

        async def reply(ctx, message):
            async def fail():
                await self.breaks.wait()
                if message["text"] == REQUEST:
                    limit.reschedule(0)

            async with asyncio.timeout(None) as limit:
                failing = asyncio.create_task(fail())
                try:
                    return await answer(ctx, message)
                finally:
                    failing.cancel()

        agent = new_agent("desk")
        agent.task("reply", conversation=lambda message: message["chat"], retries=0, on_changed="adapt")(reply)
        history = {"history": "client", "pass_turn_ids": True} if self.loop is own_loop else {}
        agent.chat("reply", interrupt_approvals=True, **history)
        return agent

    # The user

    async def begin(self, names="a"):
        """Ask for the refunds, and approve each card until the turn has reached its point."""
        self.lab = Lab(self._agent(), names, SETTINGS, roster=tuple(names))
        await self.lab.form()
        await asyncio.sleep(2)
        self.user = User(self.lab)
        self.page = Page(self.user)
        self.in_background(self.page.say(REQUEST))
        await self.approve_until(self.reached.is_set)
        self.task = (await self.user.turns())[0]["task"]

    def in_background(self, request):
        async def read():
            with suppress(Exception):  # its replica may be killed
                await request

        self._reading.append(asyncio.create_task(read()))

    async def approve_until(self, condition=lambda: False):
        """Approve the first turn's cards one by one, at most until it has ended."""
        for _ in range(400):
            await asyncio.sleep(1)
            turn = (await self.user.turns())[0]
            if turn["approvals"] and self.point == f"card {len(self.approved) + 1}":
                self.reached.set()
            if condition() or turn["state"] in ("done", "failed", "stopped"):
                return
            for card in turn["approvals"][:1]:
                self.approved += [invoice for invoice in self.invoices if str(invoice) in card["question"]]
                signal = {"task": turn["task"], "name": card["signal"], "key": card["key"], "value": True}
                await self.user.ask("POST /signal", signal)
        raise AssertionError(f"the turn is stuck: {turn}\n{self.lab.story()}")

    async def stop(self):
        await self.user.ask("POST /ai-sdk/reply/ada/stop", {})

    async def say(self, text):
        page = await reopen(self.user)
        await page.say(text)
        assert page.error is None, await self.user.error((await self.user.turns())[-1]["task"])

    async def cards(self):
        """Give each invoice's card, in a tab that has been open all along."""
        await self.page.load()
        return {part["input"]["invoice"]: part for part in self.page.messages[1]["parts"] if part.get("input")}
