"""The HTTP client that `mcp_tools` makes for a URL follows the proxy variables."""

from contextlib import suppress

import pytest
from tests.marks import require
from tests.runtime.sinks.endpoints import http, serving
from tests.runtime.sinks.proxy import proxying

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


@pytest.mark.parametrize(("network", "is_direct"), [("127.0.0.0/8", True), ("192.0.2.0/24", False)])
async def test_a_server_in_a_network_of_no_proxy_is_asked_directly(monkeypatch, network, is_direct):
    mcp = require("mcp")
    watched_transports = require("actonce.loop.mcp_http").watched_transports
    async with serving(http(403), http(403)) as server, proxying() as (proxy, heads):
        monkeypatch.setenv("http_proxy", proxy)
        monkeypatch.setenv("no_proxy", network)
        new_transport = watched_transports(mcp.Client(f"{server.url}/mcp"))
        with suppress(ExceptionGroup):  # the server refuses every session
            async with mcp.Client(new_transport()):
                pass
    assert server.heads
    assert (heads == []) is is_direct
