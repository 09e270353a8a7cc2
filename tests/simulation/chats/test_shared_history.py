"""A client's long history is stored in blobs that its turns share, and every turn still has its whole payload."""

import asyncio
import base64
import json
import random
from dataclasses import replace
from hashlib import sha256
from itertools import chain
from uuid import UUID, uuid4

import pydantic
import pytest
from tests.agents import new_agent
from tests.runtime.harness import run
from tests.simulation.cells.deployment import AGENT, Deployment
from tests.simulation.cells.deployment import SECRET as CELLS_SECRET
from tests.simulation.chats.chatting import SETTINGS, Shop, User, content, read_events, start, store_payloads_whole

import actonce_crdt.state
from actonce.core.cells import slot_of
from actonce.core.errors import WrongState
from actonce.core.http_protocol import http_token
from actonce.core.settings import PAYLOAD_BYTES_MAX
from actonce.facade.queries import Queries
from actonce.storage import archive_rows
from actonce_crdt import VERSION, blob_refs, pack_value, parse_ref, value_size


def words(seed, size):
    return base64.b64encode(random.Random(seed).randbytes(size * 3 // 4)).decode()


def earlier_messages(count=60, size=1000):
    return [{"role": ("user", "assistant")[number % 2], "content": words(number, size)} for number in range(count)]


class Model:
    def __init__(self):
        self.payloads = []

    async def reply(self, ctx, message):
        self.payloads.append(message)
        return words(ascii(message["text"]), 1000)


class Chat:
    """The window of an OpenAI client."""

    def __init__(self, user, name="ada", messages=(), **fields):
        self.user = user
        self.name = name
        self.messages = list(messages)
        self.fields = fields
        self.tasks = []

    async def post(self, messages, headers=None):
        named = {"x-conversation-id": self.name} if self.name else {}
        body = {"model": "reply", "messages": messages, **self.fields}
        return await self.user.request("POST /v1/chat/completions", body, named | (headers or {}))

    async def say(self, said=None, *, send=list):
        self.messages.append({"role": "user", "content": said or words(f"said {len(self.messages)}", 200)})
        response = await self.post(send(self.messages))
        self.messages.append({"role": "assistant", "content": await content(response)})
        self.tasks.append(response.headers["x-request-id"])
        await asyncio.sleep(0.2)

    def stored(self, turn=-1):
        return self.user.lab.engine(self.user.at).ledger.task(self.tasks[turn]).task

    async def check(self):
        """The export shows the payload of the latest turn."""
        export = await self.user.ask(f"GET /exports/reply/{self.name}")
        payload = {"chat": self.name, "text": self.messages[-2]["content"], "messages": self.messages[:-1]}
        assert json.dumps(payload) in json.dumps(export)


def blob_bytes(lab, name="a"):
    return sum(map(len, lab.nodes[name].disk.blobs.files.values()))


def disk_bytes(lab, name="a"):
    disk = lab.nodes[name].disk
    return blob_bytes(lab, name) + sum(len(row.data) for row in (*disk.rows, *disk.archive.rows()))


def holders(lab, text):
    def has(disk):
        rows = (row.data for row in (*disk.rows, *disk.archive.rows()))
        return any(text.encode() in data for data in (*rows, *disk.blobs.files.values()))

    return [name for name, node in lab.nodes.items() if has(node.disk)]


async def long_chat(names="abc", *, settings=SETTINGS, turns=6, **options):
    model = Model()
    user = await start(model.reply, names, settings=settings, history="client", **options)
    chat = Chat(user, messages=earlier_messages())
    for _ in range(turns):
        await chat.say()
    return model, user.lab, chat


# Size


@pytest.mark.soak
def test_ten_times_the_turns_take_at_most_twelve_times_the_disk():
    async def scenario():
        model = Model()
        chat = Chat(await start(model.reply, history="client"))
        sizes = []
        for turns in (50, 450):
            for _ in range(turns):
                await chat.say()
                assert model.payloads.pop()["messages"] == chat.messages[:-1]
            await asyncio.sleep(10)
            sizes.append(disk_bytes(chat.user.lab))
        assert sizes[1] <= 12 * sizes[0]
        assert len(blob_refs(chat.stored())) <= 24

    run(scenario)


async def by_completions(chat):
    await chat.say()


async def by_unnamed_completions(chat):
    chat.name = ""
    await chat.say()


async def with_the_time_in_the_prompt(chat):
    await chat.say(send=lambda messages: [{"role": "system", "content": "tick " * len(messages)}, *messages])


async def with_a_window(chat):
    await chat.say(send=lambda messages: messages[-181:])


async def by_ai_sdk(chat):
    chat.messages.append({"role": "user", "content": f"turn {len(chat.messages)}"})
    messages = [
        {"id": str(number), "role": one["role"], "parts": [{"type": "text", "text": one["content"]}]}
        for number, one in enumerate(chat.messages)
    ]
    await read_events(await chat.user.request("POST /ai-sdk/reply", {"id": "ada", "messages": messages}))


async def by_agui(chat):
    pytest.importorskip("ag_ui")
    chat.messages.append({"role": "user", "content": f"turn {len(chat.messages)}"})
    messages = [{"id": str(number), **one} for number, one in enumerate(chat.messages)]
    body = {"threadId": "ada", "runId": str(len(messages)), "messages": messages}
    await read_events(await chat.user.request("POST /ag-ui/reply", body))


async def by_the_transcript(chat):
    if not chat.tasks:
        await chat.user.follow(await chat.user.send(words(0, 200_000)))
    chat.tasks.append(await chat.user.send(f"turn {len(chat.tasks)}"))
    await chat.user.follow(chat.tasks[-1])


OTHER_WAYS = (by_unnamed_completions, with_the_time_in_the_prompt, with_a_window, by_ai_sdk, by_agui, by_the_transcript)


@pytest.mark.parametrize("say", [by_completions, *(pytest.param(way, marks=pytest.mark.slow) for way in OTHER_WAYS)])
def test_handlers_get_the_same_payloads_as_if_stored_whole_from_far_fewer_bytes(say, monkeypatch):
    async def scenario():
        model = Model()
        chat = Chat(await start(model.reply, "ab", history="client"), messages=earlier_messages(200))
        for _ in range(12):
            await say(chat)
        assert await chat.user.lab.quiet()
        return [{**payload, "chat": ""} for payload in model.payloads], blob_bytes(chat.user.lab, "b")

    payloads, shared_bytes = run(scenario)
    store_payloads_whole(monkeypatch)
    whole_payloads, whole_bytes = run(scenario)
    assert len(payloads) >= 12
    assert payloads == whole_payloads
    assert whole_bytes > 12 * 180_000
    assert shared_bytes < whole_bytes / 3


@pytest.mark.parametrize(
    "part",
    [
        lambda data: {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{data}"}},
        lambda data: {"type": "input_audio", "input_audio": {"data": data, "format": "wav"}},
        lambda data: {
            "type": "file",
            "file": {"filename": "a.txt", "file_data": f"data:text/plain;base64,{data}"},
        },
    ],
)
def test_a_file_is_stored_once(part):
    async def scenario():
        model, lab, chat = await long_chat("ab", turns=1)
        files = [words(name, 300_000) for name in "xy"]
        await chat.say([{"type": "text", "text": "half an emoji: \ud83d"}, *map(part, [*files, files[0]])])
        assert [file["url"].partition(",")[2] for file in model.payloads[-1]["files"]] == [*files, files[0]]
        for _ in range(8):
            await chat.say()
            assert model.payloads[-1]["messages"] == chat.messages[:-1]
        for file in files:
            assert sum(file[:100].encode() in blob for blob in lab.nodes["b"].disk.blobs.files.values()) == 1

    run(scenario)


class Turn(pydantic.BaseModel):
    messages: list[dict]
    text: str
    chat: str


def test_a_typed_payload_reads_whole():
    seen = []

    async def reply(ctx, turn: Turn):
        seen.append(turn.messages)
        return "ok"

    async def scenario():
        chat = Chat(await start(reply, history="client"), messages=earlier_messages())
        await chat.say()
        assert parse_ref(chat.stored().payload).pieces
        assert seen == [chat.messages[:-1]]

    run(scenario)


def test_a_short_chat_is_stored_as_before():
    async def scenario():
        model = Model()
        chat = Chat(await start(model.reply, history="client"))
        for _ in range(10):
            await chat.say()
        assert chat.stored().payload == pack_value(model.payloads[-1])
        assert blob_bytes(chat.user.lab) == 0

    run(scenario)


def test_reports_show_the_payload_or_the_placeholder_of_the_whole():
    async def scenario():
        model, _, chat = await long_chat("a", turns=2)
        assert (await chat.user.ask(f"GET /explain/{chat.tasks[-1]}"))["payload"] == model.payloads[-1]
        assert await chat.user.turns("text") == [(payload["text"],) for payload in model.payloads]
        await chat.say(words(0, 100_000))
        packed = pack_value(model.payloads[-1])
        shown = (await chat.user.ask(f"GET /explain/{chat.tasks[-1]}"))["payload"]
        assert shown == {"$blob": sha256(packed).hexdigest(), "bytes": len(packed)}
        await chat.check()

    run(scenario)


# Every turn names all that it needs


async def outlives_the_first_turns():
    settings = replace(SETTINGS, forget_after_s=20.0, compact_after_entries=4)
    _, lab, chat = await long_chat("a", settings=settings, retention=100)
    first = set(blob_refs(chat.stored(0)))
    await asyncio.sleep(90)
    for _ in range(3):
        await chat.say()
    await lab.sure(lambda: chat.stored(0) is None, 100)
    for _ in lab.engine("a").blobs.collect_now():
        await asyncio.sleep(0.1)
    left = first & lab.nodes["a"].disk.blobs.files.keys()
    assert left != first, "the first turn's own blob was kept"
    assert left, "a shared blob was deleted"
    await chat.check()


@pytest.mark.slow
def test_a_later_turn_reads_whole_after_the_first_has_expired():
    run(outlives_the_first_turns)


@pytest.mark.slow
def test_a_turn_that_does_not_name_its_shared_blobs_is_caught(bug_patch):
    def own_blob(record):
        return blob_refs(record)[:1]

    bug_patch.setattr(actonce_crdt.state, "blob_refs", own_blob)
    bug_patch.setattr(archive_rows, "all_blob_refs", lambda records: {*chain(*map(own_blob, records))})
    with pytest.raises(AssertionError, match="a shared blob was deleted"):
        run(outlives_the_first_turns)


def test_a_new_replica_reads_the_whole_history_alone():
    async def scenario():
        _, lab, chat = await long_chat()
        lab.kill("c")
        lab.wipe("c")
        lab.start("c")
        assert await lab.whole()
        await lab.sure(lambda: lab.converged() and not lab.lacking_blobs())
        lab.isolate("c")
        chat.user.at = "c"
        await chat.check()

    run(scenario)


def test_the_replica_that_takes_over_gets_the_whole_history():
    runs = []

    async def hang_once(ctx, message):
        runs.append(message)
        await asyncio.sleep(500 if len(runs) == 1 else 0)

    async def scenario():
        user = await start(hang_once, "abc", history="client")
        messages = [*earlier_messages(), {"role": "user", "content": "hang"}]
        response = await Chat(user, stream=True).post(messages)
        await user.lab.sure(lambda: bool(runs))
        user.lab.kill(user.avoid_owner(response.headers["x-request-id"]))
        await user.lab.sure(lambda: len(runs) == 2)
        assert runs[1]["messages"] == messages

    run(scenario)


def test_the_next_turn_replaces_a_chunk_that_every_replica_has_lost():
    async def scenario():
        model, lab, chat = await long_chat()
        for node in lab.nodes.values():
            node.disk.blobs.damage(parse_ref(chat.stored().payload).pieces[1].digest)
        assert (await chat.user.request("GET /exports/reply/ada")).status == 503
        await chat.say()
        assert model.payloads[-1]["messages"] == chat.messages[:-1]
        await chat.check()

    run(scenario)


def test_a_full_disk_refuses_the_turn_once():
    async def scenario():
        model, lab, chat = await long_chat("a", turns=1)
        lab.nodes["a"].disk.blobs.full = True
        response = await chat.post([*chat.messages, {"role": "user", "content": words(0, 50_000)}])
        assert (response.status, b"free disk space" in response.body) == (503, True)
        await asyncio.sleep(1)
        assert (len(model.payloads), lab.engine("a").blobs.uploads.active) == (1, {})

    run(scenario)


async def two_cells(model, **options):
    def make_agent(world, feed):
        agent = new_agent(AGENT)
        agent.task("reply")(model.reply)
        agent.chat("reply", history="client")
        return agent

    cells = Deployment(make_agent, settings=SETTINGS)
    await cells.add("home", "ab", **options)
    await cells.add("two", "cd")
    return cells


def caller(cells, name):
    user = User(cells.mesh_of(name))
    user.at, user.api_of, user.token = name, cells.apis.get, http_token(CELLS_SECRET)
    return user


def test_a_history_moves_whole_to_another_cell():
    async def scenario():
        model = Model()
        cells = await two_cells(model)
        name = next(name for name in map(str, range(100)) if slot_of(f"reply/{name}") > 200)
        chat = Chat(caller(cells, "a"), name, earlier_messages())
        for _ in range(6):
            await chat.say()
        await cells.split()
        assert cells.holders(chat.messages[0]["content"]) == ["c", "d"]
        chat.user = caller(cells, "d")
        await chat.check()
        await chat.say()
        assert model.payloads[-1]["messages"] == chat.messages[:-1]

    run(scenario)


def test_a_cell_of_a_lower_mesh_version_gets_no_slots():
    async def scenario():
        cells = await two_cells(Model(), version=VERSION + 1)
        with pytest.raises(WrongState, match="below mesh version"):
            await cells.split()

    run(scenario)


# Users are apart


def test_an_erasure_leaves_no_copy_and_another_user_keeps_an_equal_text():
    async def scenario():
        _, lab, ada = await long_chat()
        bob = Chat(ada.user, "bob", earlier_messages())
        await bob.say()
        await ada.say("a secret")
        for _ in range(5):
            await ada.say()
        assert holders(lab, "a secret") == ["a", "b", "c"]

        async def erase(name):
            await ada.user.ask(f"POST /erasures/reply/{name}", {})
            await lab.sure(lambda: not Queries(lab.engine("a")).erasure(f"reply/{name}")["pending"])

        await erase("ada")
        assert holders(lab, "a secret") == []
        for node in lab.nodes.values():
            assert node.disk.blobs.files.keys() == set(blob_refs(bob.stored()))
        await bob.check()
        await erase("bob")
        assert holders(lab, bob.messages[0]["content"]) == []

    run(scenario)


@pytest.mark.parametrize("is_named", [True, False])
def test_two_users_with_the_same_history_share_no_blob(is_named):
    """Else the time of an answer, or a full disk, would tell one what the other has stored."""

    async def scenario():
        user = await start(Model().reply, history="client")
        chats = [Chat(user, name if is_named else "", earlier_messages()) for name in ("ada", "bob")]
        for chat, name in zip(chats, ("ada", "bob"), strict=True):
            chat.fields["user"] = name
            await chat.say()
        ada, bob = (set(blob_refs(chat.stored())) for chat in chats)
        assert len(ada) == len(bob) > 2
        assert ada.isdisjoint(bob)

    run(scenario)


# Repeats and limits


@pytest.mark.parametrize("keys", [("1", "1"), ("1", "2"), ("", "")])
def test_a_repeated_request_is_recognised_on_another_replica(keys):
    async def scenario():
        shop = Shop()
        chat = Chat(await start(shop.reply, "ab", history="client"))
        messages = [*earlier_messages(), {"role": "user", "content": "buy"}]
        for chat.user.at, key in zip("ab", keys, strict=True):
            assert (await content(await chat.post(messages, {"idempotency-key": key}))).endswith("Bought.")
        assert shop.bought == 1

    run(scenario)


def test_a_submission_of_the_same_payload_is_a_repeat():
    async def scenario():
        model, _, chat = await long_chat("a", turns=1)
        body = {"kind": "reply", "key": chat.tasks[0].partition("/")[2], "conversation": "ada"}
        assert not (await chat.user.ask("POST /submit", body | {"payload": model.payloads[0]}))["new"]
        other = await chat.user.request("POST /submit", body | {"payload": model.payloads[0] | {"text": "other"}})
        assert other.headers["actonce-error"] == "KeyReused"

    run(scenario)


@pytest.mark.slow
def test_the_limit_of_a_payload_counts_the_shared_part():
    async def scenario():
        model = Model()
        chat = Chat(await start(model.reply, history="client"), messages=earlier_messages(31, 1 << 20))
        await chat.say()
        stored = blob_bytes(chat.user.lab)
        assert PAYLOAD_BYTES_MAX - (1 << 20) < value_size(chat.stored().payload) < PAYLOAD_BYTES_MAX
        assert (await chat.post([*chat.messages, {"role": "user", "content": words("", 1 << 20)}])).status == 413
        assert (len(model.payloads), blob_bytes(chat.user.lab)) == (1, stored)

    run(scenario)


@pytest.mark.slow
def test_a_history_of_many_files_fits_its_entry():
    async def scenario():
        model = Model()
        chat = Chat(await start(model.reply, history="client"))
        urls = [f"data:image/png;base64,{words(number, 17_000)}" for number in range(500)]
        await chat.say([{"type": "image_url", "image_url": {"url": url}} for url in urls])
        assert [file["url"] for file in model.payloads[0]["files"]] == urls
        assert len(chat.stored().payload) < SETTINGS.inline_bytes_max

    run(scenario)


def test_a_payload_in_pieces_gets_its_defaults_once_and_is_still_listed():
    class Turn(pydantic.BaseModel):
        text: str
        id: UUID = pydantic.Field(default_factory=uuid4)

    ids = []

    async def reply(ctx, turn: Turn):
        ids.append(turn.id)
        await ctx.sleep(30)  # so long that the handler is replayed
        return "Hello"

    async def scenario():
        chat = Chat(await start(reply, history="client"), messages=earlier_messages())
        await chat.say("Hi")
        assert parse_ref(chat.stored().payload).pieces
        assert await chat.user.turns("text") == [("Hi",)]

    run(scenario)
    assert ids == [ids[0]] * 2
