"""One file declares a route: dispatch, access, validation, limits and OpenAPI all follow from it."""

import inspect
import json
import sys

import pytest
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.core.http_protocol import http_token
from actonce.server.http import routes
from actonce.server.http.api import TABLE, HttpApi
from actonce.server.http.places import this_cell
from actonce.server.http.route import Route, RouteTable
from actonce_crdt.packing import pack_extended
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest

SECRET = b"a secret of the mesh"
GREETINGS = '''
from typing import TypedDict

from msgspec import Struct

from actonce.core.auth.tokens import Scope
from actonce.server.http.call import Call
from actonce.server.http.places import this_cell
from actonce.server.http.route import Route


class Greeting(Struct):
    word: str
    times: int = 1


class Greeted(TypedDict):
    text: str


@Route("POST /greet/{name}", scope=Scope.SUBMIT, place=this_cell, answer="The greeting.")
async def greet_someone(call: Call, name: str, body: Greeting) -> Greeted:
    """Greet somebody."""
    return Greeted(text=f"{body.word * body.times} {name}")


@Route("POST /greet/{name}/later", scope=Scope.ADMIN, place=this_cell, answer="Never given.", on_timeout="greet again")
async def greet_later(call: Call, name: str) -> Greeted:
    """Send a command that gets no reply."""
    return await call.command(lambda reply: None, limit_s=2)
'''


@pytest.fixture
def table(tmp_path, monkeypatch):
    """The table of a package `routes` that has one more file."""
    (tmp_path / "greetings.py").write_text(GREETINGS)
    monkeypatch.setattr(routes, "__path__", [*routes.__path__, str(tmp_path)])
    yield routes.load_table()
    del sys.modules[routes.greetings.__name__], routes.greetings


def request(line, body=b"", token=None, content_type="application/json"):
    headers = {"content-type": content_type, "authorization": f"Bearer {token or http_token(SECRET)}"}
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    return HttpRequest(*line.split(), {}, headers, data, True)


async def start(table):
    lab = Lab(new_agent("greeter"), "a")
    await lab.form()
    api = HttpApi(lab.engine("a"), SECRET, table=table)

    async def ask(*args, **kwargs):
        response = await api(request(*args, **kwargs))
        return response.status, json.loads(response.body)

    return api, ask


def test_a_new_route_is_dispatched(table):
    async def scenario():
        _, ask = await start(table)
        assert await ask("POST /greet/a/b", {"word": "ho", "times": 2, "other": 1}) == (200, {"text": "hoho a/b"})
        packed = pack_extended({"word": "hi", 7: "a key that is no text"})
        assert await ask("POST /greet/ada", packed, content_type="application/msgpack") == (200, {"text": "hi ada"})
        assert await ask("POST /greet/ada/later") == (
            503,
            {"error": "not stored and replicated within 2 s: greet again"},
        )
        status, answer = await ask("GET /greet/ada")
        assert status == 404
        assert "/greet/NAME" in answer["error"].partition("; GET")[0]

    run(scenario)


def test_a_new_route_is_held_to_its_scope_before_its_body_is_read(table):
    async def scenario():
        api, ask = await start(table)
        reader = (await ask("POST /tokens", {"scopes": ["read"]}))[1]["token"]
        submitter = (await ask("POST /tokens", {"scopes": ["submit"]}))[1]["token"]
        refusal = {"error": "this request needs the scope submit; the token has read"}
        assert await ask("POST /greet/ada", b"not JSON", reader) == (403, refusal)
        assert api.access.refuse_head(request("POST /greet/ada", token=reader)).status == 403
        assert api.access.refuse_head(request("POST /greet/ada", token=submitter)) is None
        assert (await ask("POST /greet/ada", {"word": "hi"}, submitter))[0] == 200
        assert (await ask("POST /greet/ada/later", {}, submitter))[0] == 403
        assert (await ask("POST /greet", {}, submitter))[0] == 404

    run(scenario)


def test_a_new_route_refuses_a_bad_body(table):
    async def scenario():
        _, ask = await start(table)
        status, answer = await ask("POST /greet/ada", {"word": "hi", "times": "2"})
        assert status == 400
        assert answer["error"].startswith('the body is {"word": text, "times": integer or absent}: ')
        assert "$.times" in answer["error"]
        for body in ({}, [], b"{", b"\xff"):
            assert (await ask("POST /greet/ada", body))[0] == 400
        assert (await ask("POST /greet/ada", {"word": "x" * HTTP_BODY_BYTES_MAX}))[0] == 413
        assert (await ask("POST /greet/ada", {"word": "hi"}, content_type="text/plain"))[0] == 415

    run(scenario)


def test_a_new_route_is_described(table):
    async def scenario():
        _, ask = await start(table)
        _, document = await ask("GET /openapi.json")
        operation = document["paths"]["/greet/{name}"]["post"]
        assert (operation["operationId"], operation["summary"]) == ("greetSomeone", "Greet somebody")
        assert operation["tags"] == ["Greetings"]
        assert [(one["name"], one["in"]) for one in operation["parameters"]] == [("name", "path")]
        assert operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].endswith("/Greeting")
        assert operation["responses"]["200"]["content"]["application/json"]["schema"]["$ref"].endswith("/Greeted")
        assert document["components"]["schemas"]["Greeting"]["required"] == ["word"]

    run(scenario)


def test_a_route_must_declare_its_place():
    with pytest.raises(TypeError, match="'place'"):
        Route("GET /anywhere", scope="read", answer="Whatever the cell that is asked knows.")


@pytest.mark.parametrize("route", TABLE.routes, ids=lambda route: route.line)
def test_a_place_takes_the_arguments_of_its_handler(route):
    """Only a cell calls it, so the route's other tests would not notice."""
    arguments = dict.fromkeys(inspect.signature(route.handler).parameters)
    inspect.signature(route.place).bind(**arguments)
    if route.is_listed and route.placeholders.keys() & {"task", "conversation", "user", "effect"}:
        assert route.place is not this_cell


def test_a_route_cannot_be_declared_twice():
    @Route("GET /result/{key}", scope="read", place=this_cell, answer="Another result.")
    async def again(call, key: str) -> str:
        return key

    with pytest.raises(ValueError, match="declared twice"):
        RouteTable([*TABLE.routes, again])
