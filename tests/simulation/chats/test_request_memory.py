"""One budget covers the memory of all requests. Those beyond it wait, and no user shuts out the others."""

import asyncio
import json
import random
from dataclasses import replace

import anyio
import pytest
from tests.runtime.harness import run
from tests.simulation.chats.chatting import SETTINGS, start
from tests.simulation.chats.photos import Page, begin, head, open_page, person, photo

from actonce.core.settings import MIB
from actonce.server.http import budget
from actonce.server.http.budget import OVERDRAFTS, UNCOUNTED_BYTES, WAIT_S, Budget, Reservation
from actonce_transports import HttpRequest

POOL_BYTES = 4 * MIB
TIGHT = replace(SETTINGS, request_memory_bytes_max=POOL_BYTES)
PHOTO = photo(0, 450_000)
TEXT = "x" * 15_000
MESSAGES = "/ai-sdk/reply/ada/messages"


def api_of(user):
    return user.api_of(user.lab.engine(user.at))


class StalledReads:
    """Requests whose clients read nothing until `leave` is called."""

    def __init__(self, user, path, count):
        self._on_end = []
        headers = {"authorization": f"Bearer {user.token}"}
        request = HttpRequest("GET", path, {}, headers, b"", True, after_answer=self._on_end.append)
        self.tasks = [asyncio.create_task(api_of(user)(request)) for _ in range(count)]

    def answers(self, status=200):
        return [task.result() for task in self.tasks if task.done() and task.result().status == status]

    def leave(self):
        while self._on_end:
            self._on_end.pop()()


async def check_stalled_reads(user, path):
    reads = StalledReads(user, path, 40)
    await anyio.sleep(1)
    sizes = [len(one.body) for one in reads.answers()]
    assert sizes
    assert sum(sizes) <= POOL_BYTES, "the responses exceed the budget"
    reads.leave()
    await anyio.sleep(1)
    assert len(reads.answers()) > len(sizes)
    await anyio.sleep(WAIT_S)
    assert len(reads.answers()) + len(reads.answers(503)) == 40
    refusal = reads.answers(503)[0]
    assert (refusal.headers["retry-after"], b"--max-request-memory" in refusal.body) == ("1", True)
    reads.leave()
    assert api_of(user).budget.free_bytes == POOL_BYTES


def test_reads_of_a_photo_chat_wait_for_memory_and_then_get_503():
    async def scenario():
        _, page = await open_page(settings=TIGHT)
        await page.say("look", PHOTO)
        await check_stalled_reads(page.user, MESSAGES)

    run(scenario)


@pytest.mark.parametrize("path", ["/result/reply/0", "/exports/reply/ada"])
def test_an_operators_reads_of_large_values_are_within_the_budget(path):
    async def scenario():
        async def reply(ctx, message):
            return PHOTO

        user = await start(reply, settings=TIGHT)
        await user.ask("POST /submit", {"kind": "reply", "key": "0", "conversation": "ada", "payload": {"text": "hi"}})
        await user.ask("GET /result/reply/0?wait=10")
        await check_stalled_reads(user, path)

    run(scenario)


def test_a_response_that_loads_no_stored_value_is_within_the_budget():
    async def scenario():
        _, page = await open_page(settings=TIGHT)
        user = page.user.operator()
        for number in range(20):
            await user.ask("POST /schedules", {"name": f"s{number}", "kind": "reply", "every": "1d", "payload": TEXT})
        await check_stalled_reads(user, "/schedules/created")

    run(scenario)


def test_a_planted_pool_without_a_limit_is_caught(bug_patch):
    bug_patch.setattr(budget, "UNCOUNTED_BYTES", 1000 * MIB)
    with pytest.raises(AssertionError, match="exceed the budget"):
        test_reads_of_a_photo_chat_wait_for_memory_and_then_get_503()


def test_a_user_with_stalled_reads_and_uploads_delays_neither_others_nor_small_requests():
    async def scenario():
        _, ada = await open_page(settings=TIGHT)
        bob = Page(await person(ada.user, "bob"))
        await ada.say("look", PHOTO)
        reads = StalledReads(ada.user, MESSAGES, 40)
        await anyio.sleep(1)
        assert [begin(ada.user, length=MIB).must_wait() for _ in range(3)] == [True] * 3
        with anyio.fail_after(1):
            await bob.say("mine", PHOTO)
            assert PHOTO in json.dumps(await bob.user.ask(f"GET {MESSAGES}"))
            await Page(ada.user, name="other").say("a line of text")
        assert not all(task.done() for task in reads.tasks)
        await asyncio.gather(*reads.tasks)

    run(scenario)


def test_a_single_request_that_is_larger_than_the_pool_is_answered():
    async def scenario():
        _, page = await open_page(settings=replace(SETTINGS, request_memory_bytes_max=1))
        await page.say("look", PHOTO)
        assert PHOTO in json.dumps(await page.user.ask(f"GET {MESSAGES}"))
        upload = begin(page.user, length=MIB)
        assert (upload.must_wait(), await upload.wait(), upload.must_wait()) == (True, None, False)

    run(scenario)


@pytest.mark.parametrize("path", ["/submit", "/ai-sdk/reply"])
def test_a_backends_upload_waits_before_its_body_is_read(path):
    async def scenario():
        _, page = await open_page(settings=TIGHT)
        uploads = [begin(page.user.operator(), path, 900_000) for _ in range(4)]
        assert [one.must_wait() for one in uploads] == [False, False, True, True]
        waits = [asyncio.create_task(one.wait()) for one in uploads[2:]]
        await anyio.sleep(1)
        uploads[0].close()
        admitted, refusal = await asyncio.gather(*waits)
        assert (admitted, refusal.status) == (None, 503)

    run(scenario)


def test_a_chunked_upload_reserves_memory_as_it_grows():
    async def scenario():
        _, page = await open_page(settings=TIGHT)
        api = api_of(page.user)
        upload = api.uploads.admit(head(page.user.operator(), "/submit", 0, **{"transfer-encoding": "chunked"}))
        assert (upload.must_wait(), api.budget.free_bytes) == (False, POOL_BYTES)
        upload.feed(bytes(200_000))
        assert not upload.must_wait()
        assert api.budget.free_bytes <= POOL_BYTES - 200_000

    run(scenario)


@pytest.mark.parametrize("path", [MESSAGES, "/chat/reply", "/chat/reply/ada", "/status"])
def test_no_cache_may_keep_an_answer_to_a_token(path):
    async def scenario():
        _, page = await open_page()
        for user in (page.user, page.user.operator()):
            assert (await user.request(f"GET {path}")).headers["cache-control"] == "no-store"
        assert (await page.user.request("GET /actonce-chat.js")).headers["cache-control"] == "no-cache"

    run(scenario)


@pytest.mark.seeds(quick=range(1, 6), soak=range(6, 300))
def test_requests_that_grow_in_steps_all_end_and_stay_within_the_budget(seed):
    rng = random.Random(seed)
    shared = Budget(POOL_BYTES)
    reservations = [Reservation(shared, str(rng.randrange(8))) for _ in range(60)]

    async def request(reservation):
        for _ in range(rng.randrange(1, 6)):
            await anyio.sleep(rng.random() / 20)
            await reservation.take(rng.choice([1000, 200_000, MIB, 2 * POOL_BYTES]))
            sizes = sorted(one.size for one in reservations if one.size > UNCOUNTED_BYTES)
            assert sum(sizes[:-OVERDRAFTS]) <= POOL_BYTES
            reservation.shrink(rng.randrange(3 * reservation.size))

    async def perhaps_cancelled(reservation):
        with anyio.move_on_after(rng.choice([0.1, 100])):
            await request(reservation)
        reservation.close()

    async def scenario():
        await asyncio.gather(*map(perhaps_cancelled, reservations))
        assert shared.free_bytes == POOL_BYTES

    run(scenario)
