"""Clients and commands encrypt, and authenticate a replica before they send it anything."""

import asyncio
import ssl
import subprocess
import sys
from dataclasses import replace

import httpx
import pytest
from tests.runtime.server.embedded import sees
from tests.runtime.server.secured import (
    ADMIN,
    SECRET,
    TEXT,
    WAIT_S,
    cli,
    echo_with_both_clients,
    http,
    replica,
    scoped_token,
)
from tests.transports.certificates import Authority
from tests.transports.middle import Middle, Mode, claim_old_release, trusting_context

import actonce
from actonce import Client, SyncClient, Tls
from actonce.core.auth import certificate_proof
from actonce.core.auth.tls_options import checked_tls
from actonce.server import credentials
from actonce_transports import listener

pytestmark = pytest.mark.anyio


@pytest.fixture
def secret_file(tmp_path):
    (tmp_path / "secret").write_bytes(SECRET)
    return tmp_path / "secret"


async def test_a_recording_proxy_sees_no_payload_and_no_token(tmp_path, secret_file):
    async with replica(tmp_path) as a, Middle(a.address) as middle:
        token = await scoped_token(a.address)
        for options in ({"secret": SECRET}, {"token": ADMIN}, {"token": token}):
            await echo_with_both_clients(middle.address, **options)
        for variables in ({"ACTONCE_SECRET_FILE": str(secret_file)}, {"ACTONCE_TOKEN": token}):
            done = await cli(
                "submit", "echo", f'"{TEXT}"', "--wait=60", "--at", f"http://{middle.address}", **variables
            )
            assert TEXT in done.stdout, done.stderr
        assert [text for text in (TEXT, ADMIN, token, "HTTP/1.1") if text.encode() in middle.seen] == []

        assert (await http(f"http://{middle.address}/status")).status_code == 200
        assert ADMIN.encode() in middle.seen, "plain HTTP still works, and the proxy would have noticed it"


async def test_a_recording_proxy_between_replicas_sees_no_payload(tmp_path, secret_file):
    async with (
        replica(tmp_path, advertise="") as a,
        Middle(a.address) as middle,
        replica(tmp_path, "b", join=[middle.address], advertise="") as b,
    ):
        handle = await a.submit("echo", TEXT)
        assert await b.handle(handle.id).result(WAIT_S) == TEXT
        assert middle.seen
        assert TEXT.encode() not in middle.seen
        assert (await b.status())["encryption"] == {
            "required": False,
            "secrets": 1,
            "encrypted": ["a"],
            "unencrypted": [],
            "lacking_secret": [],
        }
        assert "links 1 encrypted\n" in (await cli("status", "--at", a.address, "--secret-file", secret_file)).stdout


@pytest.mark.parametrize(
    ("mode", "rewrite", "with_secret", "with_token"),
    [
        (Mode.BLOCK_TLS, bytes, "downgrade", "downgrade"),
        (Mode.BLOCK_TLS, claim_old_release, "does not speak TLS", "does not speak TLS"),
        (Mode.SWAP_CERTIFICATE, bytes, "swapped certificate", "swapped certificate"),
        (Mode.STRIP_TLS, bytes, "swapped certificate", "swapped certificate"),
        (
            Mode.STRIP_TLS,
            lambda data: data.replace(b" 421 ", b" 200 ").replace(b"error", b"proof"),
            *["cannot prove"] * 2,
        ),
    ],
)
async def test_a_proxy_that_interferes_gets_nothing(tmp_path, secret_file, mode, rewrite, with_secret, with_token):
    async with replica(tmp_path) as a, Middle(a.address, mode, rewrite=rewrite) as middle:
        token = await scoped_token(a.address)
        for variables, reason in (
            ({"ACTONCE_SECRET_FILE": str(secret_file)}, with_secret),
            ({"ACTONCE_TOKEN": token}, with_token),
        ):
            done = await cli("submit", "echo", f'"{TEXT}"', "--at", middle.address, **variables)
            assert (done.exit_code, reason in done.stderr) == (1, True), done.stderr
        async with Client([middle.address, a.address], token=token) as client:
            assert await (await client.submit("echo", TEXT)).result(WAIT_S) == TEXT, "it fails over"
        assert middle.seen
        assert [text for text in (TEXT, ADMIN, token, "submit") if text.encode() in middle.seen] == []


async def test_one_cut_connection_is_no_downgrade(tmp_path, secret_file):
    async with replica(tmp_path) as a, Middle(a.address, Mode.BLOCK_TLS) as middle:
        middle.blocks_left = 1
        done = await cli("status", "--at", middle.address, "--secret-file", secret_file)
        assert done.exit_code == 0, done.stderr
        assert ADMIN.encode() not in middle.seen


async def test_only_an_http_address_falls_back_to_plain_http(tmp_path, secret_file):
    async with replica(tmp_path) as a, Middle(a.address, Mode.BLOCK_TLS) as middle:
        options = ("--at", f"http://{middle.address}", "--secret-file", secret_file)
        assert "which this client requires" in (await cli("status", *options, "--require-tls")).stderr
        assert not middle.seen
        assert (await cli("status", *options)).exit_code == 0
        assert (await cli("healthcheck", *options)).exit_code == 0


async def test_a_replica_without_a_secret_serves_a_client_that_has_one_but_gets_no_token(tmp_path):
    async with replica(tmp_path, secret=None) as a, Middle(a.address) as middle:
        await echo_with_both_clients(middle.address, secret=SECRET)
        assert ADMIN.encode() not in middle.seen


async def test_a_wrong_token_is_refused_but_health_checks_need_none(tmp_path):
    async with replica(tmp_path) as a:
        await a.settled()
        for token, reason in (("f" * 64, "not one of its tokens"), ("actonce_1_a", "the token 1 is unknown")):
            assert reason in (await cli("status", "--at", a.address, ACTONCE_TOKEN=token)).stderr
            assert "ready" in (await cli("healthcheck", "--at", a.address, ACTONCE_TOKEN=token)).stdout


async def test_a_stranger_gets_no_proof(tmp_path):
    challenge = certificate_proof.Challenge.make("a guess", nonce=bytes(32), fingerprint=bytes(32))
    async with replica(tmp_path) as a:
        for query, status in ((challenge.query, 401), ({}, 400), ({**challenge.query, "mac": "é" * 64}, 400)):
            answer = await http(f"https://{a.address}/proof", token=None, params=query)
            assert (answer.status_code, list(answer.json())) == (status, ["error"])


async def test_a_crowded_replica_keeps_the_connection_after_the_proof(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "KEPT_SHARE", 0)
    async with replica(tmp_path) as a, Client(a.address, secret=SECRET) as client:
        assert (await client.submit("echo", TEXT, key="k")).id == "echo/k"


async def test_require_tls_ends_plain_http_except_for_health_checks(tmp_path):
    async with replica(tmp_path, tls=Tls(require=True)) as a:
        await echo_with_both_clients(a.address, secret=SECRET)
        for method, path, body in (("GET", "status", None), ("GET", "readyz", None), ("POST", "hook/in", {"a": 1})):
            refused = await http(f"http://{a.address}/{path}", method=method, json=body)
            assert (refused.status_code, "requires TLS" in refused.text) == (403, True)
        assert (await http(f"http://{a.address}/healthz", token=None)).status_code == 200
        assert (await http(f"https://{a.address}/status")).json()["encryption"]["required"] is True


async def test_https_with_a_certificate_that_is_renewed(tmp_path, secret_file, monkeypatch, caplog):
    monkeypatch.setattr(credentials, "POLL_S", 0.01)
    first = Authority(tmp_path, "first")
    second = Authority(tmp_path, "second")
    tls = first.issue("a")
    async with replica(tmp_path, tls=tls) as a:
        at = f"https://{a.address}"
        assert (await http(f"{at}/status", verify=ssl.create_default_context(cafile=first.ca))).status_code == 200
        await echo_with_both_clients(at, secret=SECRET, tls=Tls(ca=first.ca))
        options = ("--at", at, "--secret-file", secret_file, "--tls-ca", second.ca)
        assert "its certificate is not trusted" in (await cli("status", *options)).stderr
        assert (await cli("hook", "in", *options)).stdout.startswith(f"{at}/hook/in\n")

        tls.key.write_text("half written")
        await sees(a, lambda _: "keeps its certificates" in caplog.text)
        await echo_with_both_clients(at, secret=SECRET, tls=Tls(ca=first.ca))

        second.issue("a")
        async with asyncio.timeout(WAIT_S):
            while (await cli("status", *options)).exit_code:
                pass
        await echo_with_both_clients(a.address, secret=SECRET)


async def test_mutual_tls(tmp_path, secret_file):
    authority = Authority(tmp_path)
    mine = authority.issue("client", mutual=True)
    foreign = replace(Authority(tmp_path, "other").issue("foreign"), ca=authority.ca)
    async with replica(tmp_path, tls=authority.issue("a", mutual=True)) as a:
        for at in (a.address, f"https://{a.address}"):
            await echo_with_both_clients(at, secret=SECRET, tls=mine)
            options = ("status", "--at", at, "--secret-file", secret_file, "--tls-ca", mine.ca)
            assert (await cli(*options, "--tls-cert", mine.cert, "--tls-key", mine.key)).exit_code == 0
            for more in ((), ("--tls-cert", foreign.cert, "--tls-key", foreign.key)):
                assert "needs a client certificate" in (await cli(*options, *more)).stderr
        assert (await http(f"http://{a.address}/status")).status_code == 403
        with pytest.raises((httpx.TransportError, ssl.SSLError)):
            await http(f"https://{a.address}/status", verify=trusting_context())


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"tls": True}, "give actonce.Tls"),
        ({"tls": Tls(cert="missing.crt")}, "missing.crt cannot be read"),
        ({"secret": b"# actonce secrets\n"}, "lists 0 secrets"),
    ],
)
def test_bad_options_are_refused_at_once(tmp_path, options, said):
    with pytest.raises(actonce.ConfigError, match=said):
        replica(tmp_path, **options)
    with pytest.raises(actonce.ConfigError, match=said):
        SyncClient("127.0.0.1:1", **options)


def test_files_are_found_after_a_change_of_directory(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    monkeypatch.chdir(tmp_path)
    assert checked_tls(Tls(ca=authority.ca.name)).files == [authority.ca]


@pytest.mark.slow
def test_a_command_does_not_import_the_certificate_library():
    program = "import sys, actonce.cli.show, actonce.cli.submit; sys.exit('cryptography' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def test_require_tls_needs_a_secret(tmp_path):
    with pytest.raises(actonce.ConfigError, match="need a secret"):
        replica(tmp_path, secret=None, tls=Tls(require=True))
