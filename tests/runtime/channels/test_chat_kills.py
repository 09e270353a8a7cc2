"""Three real replicas, and a kill at each point of a turn that returns a photo and asks two questions."""

import asyncio
import contextlib

import pytest
from tests.processes import replica_of
from tests.runtime.channels.bots import Operator

from actonce.channels.repeats import ANNOUNCEMENT, MARK

pytestmark = pytest.mark.slow

PHOTO = bytes(range(256)) * 200
POINTS = ("downloading", "thinking", "sending", "asking", "waiting", "receiving", "deciding")
AGENT = """
import asyncio, pathlib
from actonce import Agent
from actonce.channels import File, Message
from actonce.channels.{name} import {title}

if "{name}" == "discord":  # on a busy machine a refusal would come as a follow-up
    import actonce.channels.discord.source
    actonce.channels.discord.source.CONFIRM_S = 600.0

agent = Agent("bot")
channel = {title}(agent, timeout="3s", **{options!r})

async def pause(point, message):
    if message.text == point:
        pathlib.Path(point).touch()
        while not pathlib.Path(point + ".over").exists():
            await asyncio.sleep(0.05)

@channel.on_message
async def answer(ctx, message: Message):
    photo = await channel.download(ctx, message.attachments[0])
    await pause("thinking", message)
    await channel.reply(ctx, message, files=[File("copy.jpg", photo)])
    first = await channel.ask(ctx, message, "First?", ["Yes", "No"])
    await pause("deciding", message)
    return [first, await channel.ask(ctx, message, "Second?", ["Yes", "No"])]
"""


class Story:
    def __init__(self, server, folder, stack):
        self.server = server
        self.folder = folder
        self.stack = stack
        self.running = {}

    @property
    def client(self):
        return next(iter(self.running.values()))[2]

    def start_missing(self):
        for name in sorted(set("abc") - set(self.running)):
            others = [argument for _, at, _ in self.running.values() for argument in ("--join", at)]
            process = self.stack.enter_context(replica_of(self.folder, name, *(others or ["--new"])))
            at = process.settled()
            self.running[name] = (process, at, self.stack.enter_context(Operator(at)))
        self.server.poll(lambda: len(self.client.status()["roster"]["voters"]) == 3)

    def kill_owner(self, task):
        def owners():
            return [row["claimed_by"] for row in self.client.tasks() if row["task"] == task]

        owner = self.server.poll(owners)[0] or "a"  # nobody holds a task that is unloaded
        self.running.pop(owner)[0].kill()

    def click(self, question, label, **options):
        """As a person does, who clicks again when the service says that it failed."""
        for _ in range(20):
            if (shown := self.server.click(question, label, **options)) != "failed":
                return shown
        raise AssertionError("no click got through")

    def question(self, chat, text):
        return self.server.poll(lambda: [one for one in self.server.posts if (one.chat, one.text) == (chat, text)])[0]

    def play(self, point, chat):
        server = self.server
        server.downloads.clear()
        server.held = None
        server.holds = lambda text: text == {"sending": "", "asking": "First?"}.get(point)

        async def hang_once(request):
            server.files[request.match_info["file"]] = PHOTO
            await asyncio.Event().wait()

        place = {"thread_ts": "1.1"} if server.name == "slack" else {}  # only a thread has an indicator
        message = server.attach(chat, hang_once if point == "downloading" else PHOTO, text=point, **place)
        task = f"{server.name}/{server.key(chat, message)}"

        def say_again_until(condition):
            """Slack sends an event again that came while the poll moved."""
            server.poll(lambda: condition() or getattr(server, "redeliver", list)())

        say_again_until(lambda: server.downloads)
        if point == "downloading":
            self.kill_owner(task)
        elif point == "thinking":
            server.poll(lambda: (self.folder / point).exists() and chat in server.typing)
            self.kill_owner(task)
            server.typing.clear()
            server.until(lambda: chat in server.typing)
        elif point in ("sending", "asking"):
            server.until(lambda: server.held)
            self.kill_owner(task)
        if point != "deciding":
            (self.folder / f"{point}.over").touch()
        first = self.question(chat, "First?")
        assert "someone else" in self.click(first, "No", user=server.stranger)
        if point in ("waiting", "receiving"):
            server.poll(lambda: self.client.tasks(waiting_for="signal"))
            self.kill_owner(task if point == "waiting" else f"poll:{server.name}")
        assert self.click(first, "Yes") is None
        if point == "deciding":
            server.poll((self.folder / point).exists)
            self.kill_owner(task)
            (self.folder / f"{point}.over").touch()
        self.click(first, "Yes")
        second = self.question(chat, "Second?")
        self.click(first, "Yes")
        assert "no longer open" in self.click(first, "No")
        assert "someone else" in self.click(second, "Yes", user=server.stranger)
        assert self.click(second, "No") is None
        assert self.client.result(task, 90) == ["Yes", "No"]
        assert len(server.downloads) == 1 + (point == "downloading")
        repeated = point if server.name == "telegram" else None  # it can neither look up nor deduplicate
        photos = ["", ANNOUNCEMENT, ""] if repeated == "sending" else [""]
        questions = ["First?", f"{MARK}\n\nFirst?"] if repeated == "asking" else ["First?"]
        files = [post.file for post in server.posts if post.chat == chat and post.file]
        assert files == [("copy.jpg", PHOTO)] * photos.count("")
        assert server.texts(chat) == [*photos, *questions, "Second?"]


@pytest.mark.promise("A chat is answered once through kills")
def test_a_photo_is_answered_once_and_only_the_right_clicks_count(server, tmp_path):
    (tmp_path / "bot.py").write_text(AGENT.format(name=server.name, title=server.name.title(), options=server.options))
    server.click_limit_s = 3.0
    with contextlib.ExitStack() as stack:
        story = Story(server, tmp_path, stack)
        for number, point in enumerate(POINTS):
            story.start_missing()
            server.until(server.is_listening)
            story.play(point, server.chat(number))
