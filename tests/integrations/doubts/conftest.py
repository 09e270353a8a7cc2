"""The fixture `client`: parametrize it indirectly with names from `CLIENTS`."""

import pytest
from tests.integrations.doubts.clients import CLIENTS
from tests.integrations.doubts.services import Database, Service
from tests.integrations.postgres import postgres
from tests.marks import require


@pytest.fixture(scope="session")
def database_folder():
    require("psycopg")
    with postgres() as folder:
        yield folder


@pytest.fixture
def client(request, monkeypatch):
    """A real client, with a new service as `client.service`."""
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    kind = CLIENTS[request.param]
    service = Service(kind.handler) if kind.handler else Database(request.getfixturevalue("database_folder"))
    with service:
        yield kind(service)
