"""Photos in a chat: a turn gets the newest that fit, no chat ends for them, and no user crowds out another."""

import json
import random
from copy import deepcopy
from dataclasses import replace
from itertools import pairwise

import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import SETTINGS, read_events, start
from tests.simulation.chats.photos import PHOTO_BYTES, SMALL, Model, Page, begin, open_page, person, photo

from actonce.core.settings import MIB
from actonce.server.http import allowances
from actonce.server.http.routes import erasure
from actonce.server.http.sieve import Sieve
from actonce_transports import HttpResponse

PROTOCOLS = ["ai-sdk", "openai", "ag-ui"]


def blobs(page):
    return page.user.lab.nodes["a"].disk.blobs.files


def assert_refused(response, status, flag):
    assert response.status == status
    assert flag in json.dumps(json.loads(response.body))


@pytest.mark.parametrize("history", ["client", "agent"])
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_turn_gets_the_newest_files_and_a_note_for_each_older_one(protocol, history):
    async def scenario():
        model, page = await open_page(protocol, history=history)
        photos = [photo(number) for number in range(5)]
        for number, url in enumerate(photos):
            assert await page.say("", url) == f"answer {number + 1}"
            assert [file["url"] for file in model.payloads[-1]["files"]] == [url]
        await page.say("which is best?")
        assert "files" not in model.payloads[-1]
        if history == "client":
            assert model.sees() == [None, None, *photos[2:]]
        assert [sum(url[-100:].encode() in blob for blob in blobs(page).values()) for url in photos] == [1] * 5

    run(scenario)


@pytest.mark.parametrize("history", ["client", "agent"])
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_message_whose_files_do_not_fit_is_refused_and_the_next_is_answered(protocol, history):
    async def scenario():
        model, page = await open_page(protocol, history=history)
        await page.say("first", photo(0))
        assert_refused(await page.send("a film", photo(1, 3 * PHOTO_BYTES + 1)), 413, "--max-chat-files")
        assert await page.say("sorry") == "answer 2"
        assert history == "agent" or model.sees() == [photo(0), None]
        assert_refused(await page.send("an album", *map(photo, range(4))), 413, "--max-chat-files")
        assert await page.say("three then", *map(photo, range(3))) == "answer 3"

    run(scenario)


class ThriftyPage(Page):
    """Sends each file once, as the browser module does."""

    def request(self):
        path, body = super().request()
        messages = deepcopy(self.messages)
        for message, following in pairwise(messages):
            for part in message["parts"] if following["role"] == "assistant" else ():
                if part["type"] == "file":
                    part["url"] = "actonce:sent"
        return path, body | {"messages": messages}


def test_files_that_a_page_sends_only_once_reach_later_turns_on_any_replica():
    async def scenario():
        model, stock = await open_page(names="ab")
        thrifty = ThriftyPage(stock.user, name="thrifty")
        for number, count in enumerate([1, 0, 2, 0, 0, 1, 0, 3, 0]):
            stock.user.at = "ab"[number % 2]
            for page in (stock, thrifty):
                await page.say("look", *(photo(f"{number} {one}") for one in range(count)))
            seen = [[one for one in payload["messages"] if one["role"] == "user"] for payload in model.payloads[-2:]]
            assert seen[0] == seen[1]
        assert len(json.dumps(thrifty.request())) < PHOTO_BYTES

    run(scenario)


def test_a_file_is_taken_only_from_its_own_chat_and_from_the_latest_edit():
    async def scenario():
        model, page = await open_page()
        page = ThriftyPage(page.user)
        await page.say("look", photo(0))
        page.messages.clear()
        await page.say("look", photo(1))
        await page.say("and now?")
        assert model.sees() == [photo(1)]
        stranger = ThriftyPage(await person(page.user, "bob"))
        stranger.messages = page.messages[:2]
        await stranger.say("show me")
        assert model.sees() == [None]
        assert_refused(await page.send("look", "actonce:sent"), 400, "must have the data")

    run(scenario)


def test_an_edit_of_only_the_photo_does_not_get_the_answer_to_the_first():
    async def scenario():
        _, page = await open_page("openai", history="agent")
        await page.say("hello")
        await page.say("what is this?", photo(0))
        del page.messages[2:]
        assert await page.say("what is this?", photo(0)) == "answer 2"
        del page.messages[2:]
        assert_refused(await page.send("what is this?", photo(1)), 409, "cannot forget")

    run(scenario)


def test_the_rule_holds_for_files_that_the_sieve_does_not_see():
    async def scenario():
        model, page = await open_page(settings=replace(SETTINGS, chat_files_bytes_max=200))
        for number in range(3):
            await page.say("look", photo(number, 90))
        assert model.sees() == [None, photo(1, 90), photo(2, 90)]
        assert_refused(await page.send("look", photo(0, 300)), 413, "--max-chat-files")

    run(scenario)


def test_a_chat_can_pass_the_address_of_a_file_on_as_its_data():
    async def scenario():
        model = Model()
        page = Page(await start(model.reply, history="client", pass_file_urls=True), "ai-sdk")
        url = "https://files.example/a.pdf"
        part = {"type": "file", "mediaType": "application/pdf", "filename": "a.pdf", "url": url}
        page.messages.append({"id": "1", "role": "user", "parts": [part]})
        await read_events(await page.post())
        file = {"type": "file", "file": {"filename": "a.pdf", "file_data": url}}
        assert model.payloads[-1]["messages"] == [{"role": "user", "content": [file]}]

    run(scenario)


def test_an_address_is_no_file_data_unless_the_client_has_sent_it_as_that():
    async def scenario():
        model, page = await open_page()
        url = "https://files.example/a.pdf"
        part = {"type": "file", "mediaType": "application/pdf", "filename": "a.pdf", "url": url}
        page.messages.append({"id": "1", "role": "user", "parts": [part]})
        await read_events(await page.post())
        assert model.payloads[-1]["files"] == [{"url": url, "media_type": "application/pdf", "name": "a.pdf"}]
        note = {"type": "text", "text": f"[The file a.pdf (application/pdf) is at {url}]"}
        assert model.payloads[-1]["messages"] == [{"role": "user", "content": [note]}]

        page = Page(page.user, "openai", "other")
        page.messages = [{"role": "user", "content": [{"type": "file", "file": {"filename": "a", "file_data": url}}]}]
        await read_events(await page.post())
        assert model.payloads[-1]["messages"] == page.messages

    run(scenario)


@pytest.mark.parametrize("history", ["client", "agent"])
def test_the_transcript_is_read_without_the_files(history):
    async def scenario():
        _, page = await open_page(history=history)
        await page.say("look", photo(0))
        await page.say("and now?")
        (digest,) = [digest for digest, blob in blobs(page).items() if photo(0)[-100:].encode() in blob]
        blobs(page).pop(digest)
        assert await page.user.turns("text") == [("look",), ("and now?",)]

    run(scenario)


def test_an_export_has_every_file_and_only_the_latest_histories(monkeypatch):
    monkeypatch.setattr(erasure, "HISTORIES_BYTES_MAX", 200_000)

    async def scenario():
        model, page = await open_page()
        for number in range(5):
            await page.say("look", photo(number))
        export = json.dumps(await page.user.operator().ask(f"GET /exports/reply/{model.payloads[0]['chat']}"))
        assert (export.count('"messages"'), json.dumps(model.payloads[-1]) in export) == (1, True)
        assert all(photo(number) in export for number in range(5))

    run(scenario)


# One user and the others


def test_a_user_has_bytes_for_a_day_in_all_chats_and_text_goes_on_without_them(monkeypatch):
    monkeypatch.setattr(allowances, "SMALL_MESSAGE_BYTES", 20_000)

    async def scenario():
        model, page = await open_page(settings=replace(SMALL, token_bytes_per_day=100_000))
        await page.say("one", photo(1))
        for _ in range(5):
            await page.say("the history costs nothing")
        await page.say("two", photo(2))
        assert model.sees() == [photo(1), photo(2)]
        other_chat = Page(await person(page.user, "ada"), name="other")
        refusal = await other_chat.send("three", photo(3))
        assert_refused(refusal, 429, "--max-token-bytes")
        assert int(refusal.headers["retry-after"]) > 3600
        await other_chat.say("never mind")
        assert model.sees() == [None]
        assert not any(photo(3)[-100:].encode() in blob for blob in blobs(page).values())
        await page.say("and these two?")
        assert model.sees() == [photo(1), photo(2)]
        await Page(await person(page.user, "bob")).say("mine", photo(3))

    run(scenario)


def test_the_last_room_on_the_disk_is_left_to_text():
    async def scenario():
        model, page = await open_page(settings=SETTINGS)
        page.user.lab.engine("a").world.disk_free_bytes = lambda: SETTINGS.disk_reserve_bytes * 3 // 2
        await page.user.lab.sure(page.user.api_of(page.user.lab.engine("a"))._queries.is_disk_tight)
        assert_refused(await page.send("look", photo(0, 2 * MIB)), 507, "--disk-reserve")
        await page.say("hello?")
        assert model.sees() == [None]

    run(scenario)


@pytest.mark.parametrize(
    ("path", "length", "count"),
    [("/ai-sdk/reply", 1000 * MIB, 2), ("/ai-sdk/reply", 20_000, 200), ("/signal", MIB, 200)],
)
def test_slow_bodies_take_only_the_share_of_their_user(path, length, count):
    async def scenario():
        _, page = await open_page(settings=SETTINGS)
        readers = [begin(await person(page.user, "ada"), path, length) for _ in range(count)]
        assert not any(isinstance(one, HttpResponse) for one in readers)
        assert_refused(begin(page.user, path, length), 429, "--max-")
        await Page(await person(page.user, "bob")).say("mine", photo(0))
        await page.say("a line of text")
        readers.pop().close()
        assert not isinstance(begin(page.user, path, length), HttpResponse)

    run(scenario)


def test_the_memory_of_all_uploads_is_bounded():
    async def scenario():
        _, page = await open_page(settings=SETTINGS)
        verdicts = [begin(await person(page.user, str(number))) for number in range(30)]
        assert [one.must_wait() for one in verdicts] == [False] * 3 + [True] * 27
        assert [getattr(await one.wait(), "status", 0) for one in verdicts[3:6]] == [0, 0, 503]
        await page.say("a small one still passes", photo(0))

    run(scenario)


@pytest.mark.parametrize("text", ["x" * 100_000, "[" * 20_000], ids=["letters", "brackets"])
def test_an_end_user_has_a_limit_for_text_and_a_backend_has_not(text):
    async def scenario():
        _, page = await open_page(settings=replace(SMALL, token_text_bytes_max=90_000))
        assert_refused(await page.send(text), 413, "--max-token-text")
        await Page(page.user.operator(), name="backend").say(text)
        assert begin(page.user, length=1025 * MIB).status == 413
        assert begin(page.user, "/chat/reply/ada", 2 * MIB).status == 413

    run(scenario)


# The sieve


@pytest.mark.seeds(quick=range(1, 6), soak=range(6, 200))
def test_the_sieve_keeps_all_text_and_the_newest_files_however_the_body_is_split(seed):
    rng = random.Random(seed)
    room = 20_000
    files = [photo(rng.random(), rng.choice([900, 3000, 9000, 30_000])) for _ in range(12)]
    tricky = [photo(0), f'"url":"{photo(1)}"', "\\" * 3001, "é\ud83d"]
    body = [{"text": rng.choice(tricky), "url": url} for url in files] + [{"data": "A" * 2000 + '"quoted"'}]
    data = json.dumps(body, indent=rng.choice([None, 2])).encode()
    sieve = Sieve(room)
    while data:
        size = rng.choice([1, 7, 1300, 50_000])
        sieve.feed(data[:size])
        data = data[size:]
        assert sieve.file_bytes <= room
    left = room
    for one in reversed(body[:-1]):
        chars = len(one["url"].partition(",")[2])
        left -= chars if chars <= room else 0
        if chars > room or left < 0:
            one["url"] = "data:image/jpeg;base64,actonce:left-out"
    assert json.loads(sieve.finish()) == body
