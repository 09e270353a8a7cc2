"""A new project chooses its provider, and a spare, in .env. The real SDKs call mocks on the loopback interface."""

import re
from contextlib import ExitStack

import pytest
from tests.integrations.loop.providers import Anthropic, Completions, Gemini, Refusal, Responses
from tests.marks import require
from tests.scripted_server import Response, ScriptedServer
from tests.starter.chatting import Chat

from actonce import ConfigError
from actonce.testing import Harness

pytestmark = pytest.mark.slow

PROVIDERS = {
    "openai": (Responses, "OPENAI_BASE_URL", "OPENAI_API_KEY"),
    "openai-chat": (Completions, "OPENAI_BASE_URL", "OPENAI_API_KEY"),
    "anthropic": (Anthropic, "ANTHROPIC_BASE_URL", "ANTHROPIC_API_KEY"),
    "google": (Gemini, "GOOGLE_GEMINI_BASE_URL", "GOOGLE_API_KEY"),
}


def serving(mock):
    def answer(request):
        mock.headers.append(str(request.headers))
        status, headers, text = mock.respond(request.json())
        return Response(status, headers, text.encode())

    return ScriptedServer(answer, concurrent=True)


@pytest.fixture
def choose(load, monkeypatch):
    """Sets the variables of a provider, and returns its mock."""
    require("pydantic_ai")

    def choose(provider, prefix="", *, has_own_variables=False):
        make_mock, url, key = PROVIDERS[provider]
        if has_own_variables:
            url, key = "SPARE_BASE_URL", "SPARE_API_KEY"
        mock = make_mock()
        mock.headers = []
        mock.script = lambda chat: chat[-1][1] if chat[-1][0] == "tool" else ("buy", {"item": "tea"})
        server = stack.enter_context(serving(mock))
        name = "gpt-6.2-sol" if provider == "openai" else "small"  # that mock plays a model that reasons
        variables = {url: server.url, key: f"{prefix}key-123", "no_proxy": "127.0.0.1"}
        for variable in (variables | {f"{prefix}PROVIDER": provider, f"{prefix}MODEL": name}).items():
            monkeypatch.setenv(*variable)
        return mock

    with ExitStack() as stack:
        yield choose


def check_order(load):
    chosen = load("app.model").PROVIDER_MODEL
    assert all(one.base_url.startswith("http://127.0.0.1:") for one in getattr(chosen, "models", [chosen]))
    with Harness(load("app.bot").agent) as bot:
        turn = Chat(bot).send("A tea, please")
        turn.signal("approval", True)
        assert "One tea is ordered" in turn.result()
        assert len(bot.posts("orders")) == 1


@pytest.mark.parametrize("name", PROVIDERS)
def test_each_provider_places_an_order(load, choose, name):
    mock = choose(name)
    check_order(load)
    assert (len(mock.bodies), mock.refused) == (2, [])


@pytest.mark.parametrize("status", [402, 503])
def test_the_spare_answers_when_the_first_model_fails(load, choose, status):
    def refuse(chat):
        raise Refusal("not now", status)

    first, spare = choose("openai"), choose("anthropic", "SPARE_")
    first.script = refuse
    check_order(load)
    assert first.refused
    assert len(spare.bodies) == 2


@pytest.mark.parametrize("spare_name", PROVIDERS)
@pytest.mark.parametrize("first_name", PROVIDERS)
def test_each_server_gets_only_its_own_key(load, choose, first_name, spare_name):
    def refuse(chat):
        raise Refusal("no credit", 402)

    first, spare = choose(first_name), choose(spare_name, "SPARE_", has_own_variables=True)
    first.script = refuse
    check_order(load)
    for mock, key in ((first, "key-123"), (spare, "SPARE_key-123")):
        assert set(re.findall(r"\w*key-123", "".join(mock.headers))) == {key}


@pytest.mark.parametrize(("first", "spare"), [("openai", "openai-chat"), ("openai-chat", "openai")])
def test_openai_and_a_compatible_server_cannot_share_an_address(load, choose, first, spare):
    choose(first), choose(spare, "SPARE_")
    with pytest.raises(ConfigError, match="give the spare its own SPARE_BASE_URL"):
        load("app.bot")


def test_two_models_of_one_provider_can_share_its_server(load, choose):
    choose("openai-chat"), choose("openai-chat", "SPARE_")
    check_order(load)


@pytest.mark.parametrize(
    ("variable", "value", "error"),
    [
        ("PROVIDER", "gemini", "PROVIDER=gemini: use openai, "),
        ("MODEL", "", "set both PROVIDER and MODEL"),
        ("SPARE_MODEL", "small", "set both SPARE_PROVIDER and SPARE_MODEL"),
        ("SPARE_BASE_URL", "http://127.0.0.1:9", "set SPARE_API_KEY"),
        ("GOOGLE_API_KEY", "", "GOOGLE_API_KEY"),
    ],
)
def test_a_wrong_choice_stops_the_start(load, choose, monkeypatch, variable, value, error):
    choose("google")
    monkeypatch.delenv("GEMINI_API_KEY", raising=False)
    monkeypatch.setenv(variable, value)
    with pytest.raises(ConfigError, match=error):
        load("app.bot")
