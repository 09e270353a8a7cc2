"""TLS and proxies, with servers and a small proxy on the loopback interface."""

import os
import ssl
import subprocess
import sys

import httpcore
import pytest
from tests.runtime.sinks.endpoints import BODY, closed, http, opened, serving, using
from tests.runtime.sinks.nostr_samples import AT, SECRET
from tests.runtime.sinks.proxy import proxying
from tests.runtime.sinks.relay import Relay, relaying

from actonce import ConfigError, GateClosed, HttpSink, SinkRefused
from actonce.channels.matrix import MatrixSink
from actonce.sinks import http_stream
from actonce.sinks.nostr import NostrSink
from actonce.sinks.routes import choose_proxy

pytestmark = pytest.mark.anyio
CREDENTIALS = "Proxy-Authorization: Basic Ym90OnBAc3M=\r\n"


@pytest.fixture(autouse=True)
def no_proxy_settings(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """A server's context, with a certificate that clients trust."""
    key = tmp_path / "key.pem"
    certificate = tmp_path / "certificate.pem"
    options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext"
    command = ["openssl", *options.split(), "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True, capture_output=True)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


async def test_all_connections_share_one_tls_context(tls, monkeypatch):
    made = []
    load = httpcore.default_ssl_context
    monkeypatch.setattr(httpcore, "default_ssl_context", lambda: made.append(load()) or made[-1])
    async with serving(*[http(200, b"1")] * 4, tls=tls) as server:
        for _ in range(2):
            async with using(f"https://127.0.0.1:{server.port}") as sink:
                assert [await sink.publish(BODY, "k", 1, opened) for _ in range(2)] == [1, 1]
    assert (server.connections, len(made)) == (4, 1)


async def test_a_tunnel_hides_the_request_and_keeps_the_gate(tls):
    async with (
        serving(http(200, b"1"), tls=tls) as server,
        proxying() as (proxy, heads),
        using(f"https://127.0.0.1:{server.port}/hidden", proxy=proxy) as sink,
    ):
        assert await sink.publish(BODY, "k", 1, opened) == 1
        with pytest.raises(GateClosed):
            await sink.publish(BODY, "k", 1, closed)
    assert heads[0].startswith(f"CONNECT 127.0.0.1:{server.port} HTTP/1.1")
    assert CREDENTIALS in heads[0]
    assert [head.split()[1] for head in server.heads] == ["/hidden"]
    assert "Proxy-Authorization" not in server.heads[0]


async def test_an_untrusted_server_gets_nothing_and_uses_up_no_connection(tls, monkeypatch):
    monkeypatch.setattr(http_stream, "CONNECTIONS_MAX", 1)
    trusts_nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    async with (
        serving(tls=tls) as server,
        proxying() as (proxy, _),
        using(f"https://127.0.0.1:{server.port}", proxy=proxy, ssl_context=trusts_nobody) as sink,
    ):
        for _ in range(2):
            with pytest.raises(SinkRefused, match="CERTIFICATE_VERIFY_FAILED"):
                await sink.publish(BODY, "k", 1, opened)
    assert server.heads == []


@pytest.mark.parametrize(("refusal", "words"), [(http(407), "answered 407"), (b"garbage\r\n\r\n", "no valid answer")])
async def test_a_tunnel_that_is_refused_leaves_no_doubt(refusal, words):
    async with proxying(refusal=refusal) as (proxy, _), using("https://127.0.0.1:9", proxy=proxy) as sink:
        with pytest.raises(SinkRefused, match=words) as caught:
            await sink.publish(BODY, "k", 1, opened)
    assert not caught.value.permanent


async def test_plain_requests_are_forwarded_and_no_proxy_applies_to_each_host(monkeypatch):
    async with serving(http(200, b"1")) as posts, serving(http(200, b"2")) as search, proxying() as (proxy, heads):
        monkeypatch.setenv("HTTP_PROXY", proxy)
        monkeypatch.setenv("NO_PROXY", f"127.0.0.1:{search.port}")
        async with using(f"{posts.url}/posts?to=1", lookup_url=search.url + "/{key}", proxy="env") as sink:
            assert (await sink.publish(BODY, "k", 1, opened), await sink.lookup("k")) == (1, 2)
    [head] = heads
    assert head.startswith(f"POST {posts.url}/posts?to=1 HTTP/1.1")
    assert CREDENTIALS in head


async def test_a_post_to_a_network_in_no_proxy_does_not_reach_the_proxy(monkeypatch):
    async with serving(http(200, b"1")) as posts, proxying() as (proxy, heads):
        monkeypatch.setenv("HTTP_PROXY", proxy)
        monkeypatch.setenv("NO_PROXY", "localhost,127.0.0.0/8")
        async with using(posts.url, proxy="env") as sink:
            assert await sink.publish(BODY, "k", 1, opened) == 1
    assert heads == []


@pytest.mark.parametrize(
    ("no_proxy", "host", "is_direct"),
    [
        ("a.example, 192.0.2.0/25", "192.0.2.7:8080", True),
        ("192.0.2.9/24", "192.0.2.7", True),
        ("192.0.2.0/25", "192.0.2.200", False),
        ("192.0.2.0/24", "192.0.2.7.example", False),
        ("192.0.2.0/24,2001:db8::/32", "[2001:db8::7]:8080", True),
        ("::1", "[::1]:8080", True),
        ("::/0", "192.0.2.7", False),
        ("192.0.2.0/99,/,,", "192.0.2.7", False),
        ("192.0.2.0/24,.example", "a.example", True),
    ],
)
async def test_no_proxy_takes_networks_beside_names(monkeypatch, no_proxy, host, is_direct):
    monkeypatch.setenv("ALL_PROXY", "127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert (choose_proxy("env", f"https://{host}") is None) is is_direct
    assert choose_proxy("127.0.0.1:3128", f"https://{host}") is not None


async def test_the_environment_counts_only_on_request(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "127.0.0.1:3128")
    assert choose_proxy(None, "https://a.example") is None
    assert choose_proxy("env", "http://a.example") is None
    assert choose_proxy("env", "wss://a.example").port == 3128


@pytest.mark.parametrize("proxy", ["socks5://bot:hidden@127.0.0.1:1080", "http://bot:hidden@"])
async def test_another_kind_of_proxy_is_refused_without_its_password(proxy):
    with pytest.raises(ConfigError, match="must be an HTTP proxy") as caught:
        HttpSink("https://a.example", proxy=proxy)
    assert "hidden" not in str(caught.value)


async def test_matrix_uses_the_proxy():
    answer = http(200, b'{"event_id": "$1"}')
    not_encrypted = http(404, b"{}")
    async with serving(not_encrypted, answer) as server, proxying() as (proxy, heads):
        matrix = MatrixSink(server.url, "token", room="!a:b", shared_device=True, proxy=proxy)
        assert await matrix.publish({"text": "hello"}, "k", 1, opened) == {"event_id": "$1"}
        await matrix.aclose()
    assert [head.split()[0] for head in heads] == ["GET"]  # the PUT follows on that connection


async def test_nostr_uses_the_proxy():
    async with relaying(Relay()) as relay, proxying() as (proxy, heads):
        nostr = NostrSink(relay.url, SECRET, proxy=proxy)
        await nostr.publish(nostr.stamped("hello", AT), "k", 1, opened)
    assert [head.split()[0] for head in heads] == ["CONNECT"]
    assert len(relay.arrivals) == 1


def test_a_nostr_sink_without_its_library_says_what_to_do(monkeypatch):
    monkeypatch.setitem(sys.modules, "nostr_sdk", None)
    with pytest.raises(ConfigError, match="run `actonce install nostr`"):
        NostrSink("ws://127.0.0.1:9", SECRET)
