"""Tokens on a real replica, through the command line, the client and plain HTTP."""

import asyncio
import json
from datetime import timedelta
from functools import partial

import httpx
import pytest
from click.testing import CliRunner
from tests.fuzz.mesh import make_agent

from actonce import Client, ConfigError, PayloadInvalid, Replica, SyncClient, UnknownKind
from actonce.cli.main import commands
from actonce.core.auth.secret_checks import exposed_file_warning, short_secret_warning
from actonce.core.auth.tokens import token_id
from actonce.core.http_protocol import http_token

pytestmark = pytest.mark.anyio
SECRET = b"0123456789abcdef" * 4


def replica(data, secret=SECRET):
    return Replica(make_agent(), name="a", data=data, listen="127.0.0.1:0", secret=secret, new=True)


async def actonce(*words, **environment):
    return await asyncio.to_thread(CliRunner().invoke, commands, list(map(str, words)), env=environment)


@pytest.fixture
async def mesh(tmp_path, monkeypatch):
    (tmp_path / "secret").write_bytes(SECRET)
    async with replica(tmp_path / "a") as running:
        async with asyncio.timeout(60):
            await running.settled()  # until then a token gets 503
        monkeypatch.setenv("ACTONCE_AT", running.address)
        monkeypatch.setenv("ACTONCE_SECRET_FILE", str(tmp_path / "secret"))
        yield running


async def create(*options):
    result = await actonce("token", "create", *options)
    assert result.exit_code == 0, result.output
    return result.stdout.strip()


async def test_the_life_of_a_token_on_the_command_line(mesh, tmp_path):
    token = await create("--scope", "read", "--name", "prometheus", "--expires", "30d")
    file = tmp_path / "token"
    file.write_text(f"{token}\r\n", encoding="utf-8-sig")
    assert (await actonce("status", "--token-file", file, ACTONCE_SECRET_FILE="missing")).exit_code == 0
    refused = await actonce("pause", ACTONCE_TOKEN=token)
    assert (refused.exit_code, refused.stderr) == (
        1,
        "actonce: this request needs the scope admin; the token has read\n",
    )
    listed = await actonce("token", "list", "--secret-file", tmp_path / "secret", ACTONCE_TOKEN=token)
    assert listed.stdout.splitlines()[1].split("\t")[:4] == [token_id(token), "prometheus", "read", "active"]
    async with httpx.AsyncClient(trust_env=False, timeout=60) as http:
        scraped = await http.get(f"http://{mesh.address}/metrics", headers={"Authorization": f"Bearer {token}"})
    assert "actonce_may_act" in scraped.text
    assert (await actonce("token", "revoke", token)).stdout == f"revoked token {token_id(token)}\n"
    assert "was revoked" in (await actonce("status", ACTONCE_TOKEN_FILE=str(file))).stderr
    assert (await actonce("token", "revoke", "0123")).exit_code == 1
    assert (await actonce("token", "create", "--scope", "read", "--expires", "soon")).exit_code == 2


async def test_a_client_with_a_submit_token(mesh):
    token = await create("--scope", "submit")
    submitted = await actonce("submit", "echo", "7", "--wait", "60", "--json", ACTONCE_TOKEN=token)
    assert json.loads(submitted.stdout)["result"] == 7
    async with Client(mesh.address, token=f"{token}\n") as client, asyncio.timeout(60):
        handle = await client.submit("chat", "hello")
        await handle.signal("go", "done")
        assert await handle.result() == "done"
        assert [event async for event in handle.stream()] == ["thinking"]
        with pytest.raises(ConfigError, match="needs the scope read"):
            await client.recall("note")
        await actonce("token", "revoke", token_id(token))
        with pytest.raises(ConfigError, match="was revoked"):
            await handle.result()
    async with Client(mesh.address, token=http_token(SECRET)) as client:
        assert await client.cancel(handle.id) == "done"


async def test_every_backend_mints_conversation_tokens(mesh):
    backend = await create("--scope", "submit")
    tokens = [(await actonce("token", "mint", "echo", 7, "--expires", "15m", ACTONCE_TOKEN=backend)).stdout.strip()]
    with SyncClient(mesh.address, token=backend) as blocking:
        tokens.append(await asyncio.to_thread(blocking.conversation_token, "echo", 7))
    async with Client(mesh.address, token=backend) as client:
        for minter in (client, mesh):
            tokens.append(await minter.conversation_token("echo", 7, expires_in=timedelta(minutes=15)))
            with pytest.raises(PayloadInvalid, match="at most 24h"):
                await minter.conversation_token("echo", 7, expires_in="2d")
            with pytest.raises(UnknownKind, match="the chats are: chat, echo"):
                await minter.conversation_token("other", 7)

    async def statuses(path):
        async with httpx.AsyncClient(base_url=f"http://{mesh.address}", trust_env=False, timeout=60) as http:
            return [(await http.get(path, headers={"Authorization": f"Bearer {one}"})).status_code for one in tokens]

    assert await statuses("/chat/echo/7") == [200] * 4
    assert await statuses("/chat/echo/8") == [403] * 4
    assert "revoke the token that minted it" in (await actonce("token", "revoke", tokens[0])).stderr
    assert "is an end user's" in (await actonce("status", ACTONCE_TOKEN=tokens[0])).stderr
    await actonce("token", "revoke", backend)
    assert await statuses("/chat/echo/7") == [401, 401, 401, 200]


async def test_every_backend_revokes_the_tokens_of_a_conversation(mesh):
    backend = await create("--scope", "chat")

    async def status(token):
        async with httpx.AsyncClient(base_url=f"http://{mesh.address}", trust_env=False, timeout=60) as http:
            return (await http.get("/chat/echo/a/7", headers={"Authorization": f"Bearer {token}"})).status_code

    async with Client(mesh.address, token=backend) as client:
        with SyncClient(mesh.address, token=backend) as blocking:
            for revoke in (
                mesh.revoke_conversation_tokens,
                client.revoke_conversation_tokens,
                partial(asyncio.to_thread, blocking.revoke_conversation_tokens),
                partial(actonce, "token", "revoke-conversation", ACTONCE_TOKEN=backend),
            ):
                token = await mesh.conversation_token("echo", "a/7")
                assert await status(token) == 200
                await revoke("echo", "a/7")
                assert await status(token) == 401
        for revoker in (mesh, client):
            with pytest.raises(UnknownKind, match="the chats are: chat, echo"):
                await revoker.revoke_conversation_tokens("other", 7)


async def test_every_backend_mints_and_revokes_user_tokens_and_erases_a_user(mesh):
    user = "a/~ é?"

    async def send(token):
        async with httpx.AsyncClient(base_url=f"http://{mesh.address}", trust_env=False, timeout=60) as http:
            sent = await http.post("/chat/echo/1", json={"text": "hi"}, headers={"Authorization": f"Bearer {token}"})
            return sent.status_code

    async def mint_user(*words):
        return (await actonce("token", "mint-user", *words)).stdout.strip()

    async with Client(mesh.address, token=await create("--scope", "chat")) as backend:
        for mint, revoke in (
            (backend.user_token, backend.revoke_user_tokens),
            (mint_user, partial(actonce, "token", "revoke-user")),
            (mesh.user_token, mesh.erase_user),
            (mesh.user_token, partial(actonce, "conversations", "erase", "--user")),
        ):
            token = await mint("echo", user)
            assert await send(token) == 202
            await revoke("echo", user)
            assert await send(token) == 401
        with pytest.raises(PayloadInvalid, match="a user is"):
            await backend.user_token("echo", "")
        with pytest.raises(ConfigError, match="needs the scope admin"):
            await backend.erase_user("echo", user)
    assert await mesh.conversations() == []
    assert ((await mesh.user_erasure("echo", user))["finished"], await mesh.user_erasure("echo", "a")) == (["a"], None)


@pytest.mark.parametrize("options", [{"token": ""}, {"token": "Bearer x"}, {"token": 7}, {"token": "x", "secret": "s"}])
def test_a_client_refuses_a_malformed_token(options):
    with pytest.raises(ConfigError, match="token"):
        Client("127.0.0.1:1", **options)


@pytest.mark.parametrize(
    ("line", "status"), [("POST /submit", 403), ("GET /status", 413), ("OPTIONS /hook/plain", 413)]
)
async def test_a_refusal_does_not_wait_for_the_body(mesh, line, status):
    token = await create("--scope", "read")
    reader, writer = await asyncio.open_connection(*mesh.address.split(":"))
    writer.write(f"{line} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n".encode())
    writer.write(b"Content-Length: 50000000\r\n\r\n")
    async with asyncio.timeout(60):
        assert (await reader.readline()).split()[1] == str(status).encode()
    writer.close()
    await writer.wait_closed()


@pytest.mark.slow
async def test_tokens_survive_a_backup_and_a_new_secret(mesh, tmp_path):
    kept = await create("--scope", "read")
    revoked = await create("--scope", "read")
    await actonce("token", "revoke", revoked)
    for words in (
        ("backup", tmp_path / "backup", "--data", tmp_path / "a"),
        ("import", tmp_path / "backup", "--data", tmp_path / "restored", "--agent", "fuzz", "--name", "a", "--renew"),
    ):
        result = await actonce("journal", *words)
        assert result.exit_code == 0, result.output
    async with replica(tmp_path / "restored", secret=SECRET[::-1]) as restored:
        async with asyncio.timeout(60):
            await restored.settled()
        assert (await actonce("tasks", "--at", restored.address, ACTONCE_TOKEN=kept)).exit_code == 0
        assert "was revoked" in (await actonce("tasks", "--at", restored.address, ACTONCE_TOKEN=revoked)).stderr


async def test_a_replica_warns_about_a_short_secret(tmp_path, caplog):
    async with replica(tmp_path, secret=b"hunter2"):
        assert "fewer than 32 bytes" in caplog.text
    assert short_secret_warning(SECRET) is None


async def test_run_warns_about_a_world_readable_secret(tmp_path):
    file = tmp_path / "secret"
    file.write_bytes(SECRET)
    file.chmod(0o644)
    (tmp_path / "exposed_bot.py").write_text("import actonce\nagent = actonce.Agent('bot')\n")
    result = await actonce("run", f"{tmp_path}/exposed_bot.py:agent", "--name", "Not a name", "--secret-file", file)
    assert f"is world-readable: run `chmod 600 {file}`" in result.stderr
    file.chmod(0o640)
    assert exposed_file_warning(file, what="secret") is None
