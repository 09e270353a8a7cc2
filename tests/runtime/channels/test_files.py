"""Attachments in, and files and Markdown out."""

import logging
import random

import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import ask, only, running
from tests.runtime.channels.services import serving

from actonce import PayloadInvalid, PayloadTooLarge
from actonce.channels import AttachmentError, File, Message, escape_markdown, files

PHOTO = random.Random(1).randbytes(50_000)


def mirror(server):
    agent = new_agent("bot")
    channel = server.declare(agent)

    @channel.on_message
    def answer(ctx, message: Message):
        try:
            copies = [File(one.name, channel.download(ctx, one, bytes_max=len(PHOTO))) for one in message.attachments]
        except AttachmentError as error:
            if message.text == "uncaught":
                raise
            return channel.reply(ctx, message, f"{type(error).__name__}: {error}")
        channel.reply(ctx, message, message.text, files=copies)
        if message.text == "retried" and ctx.attempt == 1:
            raise ConnectionError

    return agent


@pytest.mark.slow
def test_a_file_is_downloaded_once_and_bad_ones_are_explained_without_the_token(server, tmp_path, caplog, monkeypatch):
    from aiohttp import web

    async def broken(request):
        return web.Response(status=502, text=f"{request.url} {request.headers}")

    monkeypatch.setattr(files, "RETRY_WAITS_S", (0, 0))
    caplog.set_level(logging.DEBUG)
    chat = server.chat(1)
    with running(mirror(server), tmp_path / "a"):
        server.until(server.is_listening)
        server.attach(chat, PHOTO, text="retried")
        server.attach(chat, PHOTO, size=10**9)
        server.attach(chat, PHOTO + b"!")
        server.attach(chat, None)
        server.attach(chat, broken)
        server.attach(chat, None, text="uncaught")
        ask(server, chat, "last")
    large = "AttachmentTooLarge: the file is larger than the limit of 50,000 bytes"
    failed = "AttachmentError: the file 'photo.jpg' cannot be downloaded: status"
    assert server.texts() == ["retried", "", large, large, f"{failed} 404", f"{failed} 502", "last"]
    assert server.posts[1].file == ("photo.jpg", PHOTO)
    assert [server.downloads.count(file) for file, content in server.files.items() if content == PHOTO] == [1, 0]
    assert server.downloads.count(next(file for file, one in server.files.items() if one is broken)) == 3
    stored = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    assert any(PHOTO in content for path, content in stored.items() if "blobs" in path.parts)
    secret = server.token.rpartition(":")[2]
    assert secret not in caplog.text
    assert not [path for path, content in stored.items() if secret.encode() in content]


@pytest.mark.slow
@only("slack")
def test_slack_gives_its_token_to_no_other_site(server, tmp_path):
    from aiohttp import web

    with serving("discord") as other:  # it fails a download that has a token
        elsewhere = f"{other.url}/attachments/{other.store(PHOTO)}?hm=1"

        async def redirect(request):
            return web.Response(status=302, headers={"Location": elsewhere})

        server.file_objects["F1"] = {"url_private": elsewhere}
        with running(mirror(server), tmp_path / "a"):
            server.until(server.is_listening)
            server.say("D101", "", files=[{"id": "F1"}])
            server.attach("D101", b"<!DOCTYPE html>Sign in")
            server.attach("D101", redirect, text="")
            ask(server, "D101", "last")
    assert "not stored at the service" in server.posts[0].text
    assert "sign-in page" in server.posts[1].text
    assert server.posts[2].file[1] == PHOTO
    assert len(other.downloads) == 1


@pytest.mark.slow
@only("discord")
def test_discord_renews_an_expired_url(server, tmp_path):
    with running(mirror(server), tmp_path / "a"):
        server.until(server.is_listening)
        server.attach("101", PHOTO, text="", signature=0)
        ask(server, "101", "last")
    assert server.posts[0].file[1] == PHOTO


@pytest.mark.slow
def test_markdown_is_converted_and_split_and_an_oversize_file_sends_nothing(server, tmp_path):
    agent = new_agent("bot")
    channel = server.declare(agent)
    code = "print(1)\n" * 600

    @channel.on_message(retries=0)
    async def answer(ctx, message: Message):
        with pytest.raises(PayloadTooLarge):
            await channel.reply(ctx, message, "here", files=[File("a", bytes(files.FILE_BYTES_MAX + 1))])
        await channel.reply(ctx, message, f"**Hi**\n```py\n{code}```\n{escape_markdown(message.text)}", markdown=True)

    with running(agent, tmp_path / "a"):
        server.until(server.is_listening)
        ask(server, server.chat(1), "<b> end")
    assert server.texts()[0].startswith({"telegram": "<b>Hi</b>", "slack": "*Hi*", "discord": "**Hi**"}[server.name])
    assert "<b> end" not in server.texts()[-1]
    assert "".join(server.texts()).count("print(1)") == 600
    assert all(text.count("```") % 2 == 0 and text.count("<pre>") == text.count("</pre>") for text in server.texts())
    sent = server.posts[0].arguments
    assert (
        sent.get("link_preview_options") == {"is_disabled": True} or sent.get("unfurl_media") is False or sent["flags"]
    )


@pytest.mark.parametrize(
    ("raw", "expected"),
    [
        ({"message_id": 1, "voice": {"file_id": "a"}}, [("voice", "voice.ogg")]),
        ({"message_id": 1, "animation": {"file_id": "a"}, "document": {"file_id": "a"}}, [("video", "animation.mp4")]),
        ({"message_id": 1, "document": {"file_id": "a", "file_name": "../..\\.ssh\n"}}, [("file", "ssh")]),
        ({"message_id": 1, "rich_message": {"blocks": [{"photo": [{"file_id": "a"}]}]}}, [("image", "photo.jpg")]),
        ({"message_id": 1, "reply_to_message": {"photo": [{"file_id": "a"}]}, "photo": 7}, []),
        ({"files": [{"id": "a", "subtype": "slack_audio", "name": None}]}, [("voice", "file")]),
        ({"channel_id": "1", "flags": 8192, "attachments": [{"id": "a", "filename": "v.ogg"}]}, [("voice", "v.ogg")]),
        ({"merged": [{"files": [{"id": one, "name": one}]} for one in "ab"]}, [("file", "a"), ("file", "b")]),
    ],
)
def test_attachments_are_found(raw, expected):
    assert [(one.kind, one.name) for one in Message(id="1", chat="7", raw=raw).attachments] == expected


@pytest.mark.parametrize("fields", [(b"a", "a.txt"), ("a.txt", "text"), ("a.txt", b""), ("a", b"a", "a/b\r\nX: y")])
def test_a_bad_file_is_refused(fields):
    with pytest.raises(PayloadInvalid):
        File(*fields)
