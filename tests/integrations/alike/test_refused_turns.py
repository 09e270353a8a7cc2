"""After a provider has refused a turn, each adapter's chat goes on, and its model still knows of the refund."""

import json

import pytest
from tests.agents import new_agent
from tests.integrations.alike.refunds import answer_of_graph, chat_model
from tests.integrations.alike.threads import without_threads  # noqa: F401
from tests.marks import others_soak, require

from actonce.features.chats import recall
from actonce.integrations.effects import effect
from actonce.testing import Harness

pytestmark = pytest.mark.slow

REQUEST = "Settle the complaint"
CALLS = [("refund", {"invoice": 4711, "reason": "a rude remark"}), ("read_page", {})]


def langgraph(desk, tools):
    return answer_of_graph(require("langchain.agents").create_agent(chat_model(desk), tools))


def openai_agents(desk, tools):
    agents = require("agents")
    adapter = require("actonce.integrations.openai_agents")
    model = agents.OpenAIChatCompletionsModel("m", desk.client)
    assistant = agents.Agent("desk", model=model, tools=list(map(agents.function_tool, tools)))
    options = {"session": adapter.ConversationSession(), "run_config": agents.RunConfig(tracing_disabled=True)}

    async def answer(ctx, message):
        return (await adapter.run(assistant, message["text"], reads=["read_page"], stream=True, **options)).final_output

    return answer


def pydantic_ai(desk, tools):
    provider = require("pydantic_ai.providers.openai").OpenAIProvider(openai_client=desk.client)
    model = require("pydantic_ai.models.openai").OpenAIChatModel("m", provider=provider)
    durability = require("actonce.integrations.pydantic_ai").ActonceDurability(
        reads=["read_page"], history=True, stream=True
    )
    assistant = require("pydantic_ai").Agent(model, tools=tools, capabilities=[durability])

    async def answer(ctx, message):
        return (await assistant.run(message["text"])).output

    return answer


ADAPTERS = [langgraph, openai_agents, pydantic_ai]


class Desk:
    """An agent whose provider calls two tools, and then refuses each request that holds the banned text."""

    def __init__(self, adapter, banned, refusal=400):
        self.banned = banned
        self.refusal = refusal
        self.refunds = []
        self.requests = []
        self._http = require("httpx2")
        http = self._http.AsyncClient(transport=self._http.MockTransport(self._complete))
        self.client = require("openai").AsyncOpenAI(
            api_key="none", base_url="http://127.0.0.1/v1", http_client=http, max_retries=0
        )

        @effect
        async def refund(invoice: int, reason: str) -> str:
            """Refund an invoice."""
            self.refunds.append(invoice)
            return "receipt R-1"

        async def read_page() -> str:
            """Read the news."""
            return "a graphic report"

        self.agent = new_agent("desk")
        self.agent.chat("reply")
        self.agent.task("reply", conversation=lambda message: "ada", retries=1)(adapter(self, [refund, read_page]))

    async def _complete(self, request):
        self.requests.append(json.dumps(json.loads(request.content)["messages"]))
        if not self.refunds:
            wanted = enumerate({"name": name, "arguments": json.dumps(arguments)} for name, arguments in CALLS)
            calls = [{"index": n, "id": f"c{n}", "type": "function", "function": one} for n, one in wanted]
            return self._stream({"tool_calls": calls}, "tool_calls")
        if self.banned not in self.requests[-1]:
            return self._stream({"content": "Fine."}, "stop")
        error = {"message": "No.", "type": "invalid_request_error"}
        if self.refusal == "in the stream":
            return self._stream({}, None, error=error)
        if self.refusal == "as an answer":
            return self._stream({"refusal": "No."}, "content_filter")
        return self._http.Response(self.refusal, json={"error": error})

    def _stream(self, delta, reason, **fields):
        choice = {"index": 0, "delta": {"role": "assistant", **delta}, "finish_reason": reason}
        chunk = {"id": f"r{len(self.requests)}", "object": "chat.completion.chunk", "created": 1, "model": "m"}
        text = f"data: {json.dumps(chunk | fields | {'choices': [choice]})}\n\ndata: [DONE]\n\n"
        return self._http.Response(200, text=text, headers={"content-type": "text/event-stream"})


def say(bot, text="Hello?"):
    turn = bot.submit("reply", {"chat": "ada", "text": text})
    bot.skip("10s")
    return turn.state


def check_recovery(desk, lost_messages, known):
    with Harness(desk.agent) as bot:
        assert say(bot, REQUEST) == "failed"
        assert [say(bot) for _ in range(lost_messages + 2)] == ["failed"] * lost_messages + ["done"] * 2, "no answer"
    assert (desk.requests[-1].count(known), desk.refunds) == (1, [4711])


@pytest.mark.parametrize("adapter", ADAPTERS)
@pytest.mark.parametrize(
    ("banned", "lost_messages", "known"),
    [
        ("graphic", 0, "receipt R-1"),
        ("rude", 2, "4711"),
        pytest.param("receipt", 1, "a rude remark", marks=pytest.mark.soak),
        pytest.param("tool_calls", 2, "4711", marks=pytest.mark.soak),
        pytest.param(REQUEST, 2, "4711", marks=pytest.mark.soak),
        pytest.param("4711", 3, "refund: This call has run", marks=pytest.mark.soak),
    ],
)
def test_each_refusal_leads_to_a_plainer_history(adapter, banned, lost_messages, known):
    check_recovery(Desk(adapter, banned), lost_messages, known)


@pytest.mark.parametrize(
    ("adapter", "refusal"),
    [*((one, "in the stream") for one in ADAPTERS), (openai_agents, "as an answer"), (pydantic_ai, "as an answer")],
)
def test_a_refusal_with_the_status_200_counts_too(adapter, refusal):
    check_recovery(Desk(adapter, "graphic", refusal), 0, "receipt R-1")


def test_a_history_that_is_sent_again_is_caught(bug_patch):
    bug_patch.setattr(recall, "plainer", lambda request, calls, rows, refusals: (request, rows))
    with pytest.raises(AssertionError, match="no answer"):
        check_recovery(Desk(pydantic_ai, "graphic"), 0, "receipt R-1")


@pytest.mark.parametrize("adapter", others_soak(ADAPTERS, but=[pydantic_ai]))
@pytest.mark.parametrize("status", [401, 429, 503])
def test_an_outage_or_a_wrong_key_shortens_nothing(adapter, status):
    desk = Desk(adapter, "graphic", status)
    with Harness(desk.agent) as bot:
        assert (say(bot, REQUEST), say(bot)) == ("failed", "failed")
        desk.banned = "nothing"
        assert say(bot) == "done"
    assert "a graphic report" in desk.requests[-1]


@pytest.mark.parametrize("adapter", others_soak(ADAPTERS, but=[langgraph]))
def test_a_result_that_is_first_refused_in_a_later_turn_is_left_out_despite_a_crash(adapter):
    desk = Desk(adapter, "graphic", 503)
    with Harness(desk.agent) as bot:
        assert say(bot, REQUEST) == "failed"
        desk.refusal = 400
        assert say(bot) == "failed"
        bot.crash(at="before return reply")
        assert (say(bot), say(bot)) == ("done", "done")
    assert desk.requests[-1].count("receipt R-1") == 1


def test_a_handler_that_catches_the_refusal_does_not_commit_the_copied_results():
    def catching(desk, tools):
        answer = pydantic_ai(desk, tools)

        async def reply(ctx, message):
            try:
                return await answer(ctx, message)
            except require("pydantic_ai.exceptions").ModelRequestRejectedError:
                return "Sorry."

        return reply

    desk = Desk(catching, "graphic", 503)
    with Harness(desk.agent) as bot:
        assert say(bot, REQUEST) == "failed"
        desk.refusal = 400
        assert [bot.submit("reply", {"text": "Hello?"}).result() for _ in range(2)] == ["Sorry.", "Fine."]
    assert "4711" in desk.requests[-1]
