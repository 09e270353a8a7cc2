"""A user token opens its user's chats and no others, whatever ids it sends, on any route of the table."""

import random
from itertools import product

import pytest
from tests.fuzz.targets.routes import request
from tests.runtime.features.tokens.shop import (
    HAS_AG_UI,
    LISTS_OF_KINDS,
    OWNER,
    PAGE,
    PRIVATE,
    SECRET,
    Shop,
    about_conversation,
    about_task,
    route_of,
    to_every_route,
)
from tests.runtime.harness import run

from actonce import PayloadInvalid
from actonce.core import user_keys
from actonce.core.auth.conversation_tokens import Grant, sign
from actonce.core.cells import slot_of
from actonce.core.naming import key_text
from actonce.core.user_keys import CHAT_BYTES_MAX, USER_BYTES_MAX, chat_key, chat_of, owner_of, user_of, user_prefix
from actonce.server.http.api import TABLE
from actonce.server.http.chats import conversation

MARK = "0123456789abcdef01234567"


def key_of(user, chat):
    return chat_key("reply", user_prefix(user), chat)


async def token_of(shop, user, minter=OWNER):
    return (await shop.get("POST /user-tokens", {"kind": "reply", "user": user}, minter))["token"]


def test_a_user_may_make_the_requests_of_a_conversation_token_and_no_others():
    async def scenario():
        shop = await Shop.opened("ab")
        token = await token_of(shop, "ada", await shop.backend("chat"))
        task = await shop.say("ask", "reply/new", token)
        seeds = [*about_task(task), *about_conversation("reply", "new"), *LISTS_OF_KINDS, request("GET /chat/reply")]
        assert set(map(route_of, seeds)) == {route for route in TABLE.routes if route.reach is not None}
        for seed in seeds:
            status, text = await shop.ask(seed, token, PAGE, at="b")
            assert status in (200, 202) or (status == 501 and not HAS_AG_UI), (seed, text)
            assert user_prefix("ada") not in text
        assert [row["key"] for row in await shop.get("GET /conversations")] == [key_of("ada", "new")]
        for seed in to_every_route(task, "reply/new"):
            if route_of(seed).reach is None and not route_of(seed).is_open:
                assert (await shop.ask(seed, token))[0] == 403, seed
        for seed in (*about_conversation("staff", "new"), request("GET /chat/staff")):
            assert (await shop.ask(seed, token))[0] == 403, seed

    run(scenario)


async def leaks(shop, token, victims):
    """The requests that show or change the chats of these users, or a program's own conversation."""
    tokens = [await token_of(shop, user) for user in victims]
    tasks = [await shop.say(text, "reply/1", one) for one in (*tokens, OWNER) for text in (PRIVATE, "ask")]
    keys = [*(key_of(user, "1") for user in victims), "1"]

    async def stored():
        return [await shop.get(f"GET /exports/reply/{key}") for key in keys]

    await shop.written()
    before = await stored()
    names = [*keys, f"../{keys[0]}", user_prefix(victims[0])]
    seeds = [seed for name in names if name != "1" or token in shop.users for seed in about_conversation("reply", name)]
    seeds += [seed for task in tasks[: None if token in shop.users else -2] for seed in about_task(task)]
    if token in shop.users:
        seeds += [request(f"GET /chat/reply?user={user}") for user in victims]
        seeds += [seed for seed in to_every_route("reply", keys[0], tasks[1]) if route_of(seed).reach is not None]
    found = [seed[:2] for seed in seeds if PRIVATE in (await shop.ask(seed, token))[1]]
    await shop.written()
    return found if await stored() == before else [*found, "changed"]


async def leaks_to_a_user(user, *victims):
    shop = await Shop.opened()
    shop.users = [await token_of(shop, user)]
    return await leaks(shop, shop.users[0], victims)


@pytest.mark.parametrize(("user", "victims"), [("ada", ("adam", "Ada", "ada/1")), (key_of("ada", "1"), ("ada",))])
def test_no_request_of_a_user_reaches_another_chat(user, victims):
    assert run(lambda: leaks_to_a_user(user, *victims)) == []


def test_a_chat_id_that_stays_outside_the_namespace_is_caught(bug_patch):
    bug_patch.setattr(conversation, "check_owner", lambda call, conversation: None)
    real = user_keys.chat_key
    bug_patch.setattr(
        conversation, "chat_key", lambda kind, prefix, chat: chat if user_of(chat) else real(kind, prefix, chat)
    )
    found = run(lambda: leaks_to_a_user("ada", "adam"))
    assert {("GET", f"/chat/reply/{key_of('adam', '1')}"), "changed"} <= set(found)


def test_a_turn_that_is_not_checked_for_its_user_is_caught(bug_patch):
    bug_patch.setattr(Grant, "opens", lambda grant, conversation: conversation.startswith("reply/ada"))
    assert "changed" in run(lambda: leaks_to_a_user("ada", "adam"))


def test_no_key_from_outside_reaches_a_users_chat():
    """A released program may pass on what its own users call their conversations."""

    async def scenario():
        shop = await Shop.opened()
        shop.users = []
        key = key_of("ada", "1")
        assert await leaks(shop, await shop.backend("chat"), ["ada"]) == []
        forged = {"chat": key, "user": "ada", "text": "hi"}
        for seed in (
            request("POST /conversation-tokens", {"kind": "reply", "conversation": key}),
            request("POST /submit", {"kind": "reply", "conversation": key, "payload": forged}),
            request(f"POST /chat/reply/{key}", {"text": "hi"}),
        ):
            status, text = await shop.ask(seed, OWNER)
            assert (status, "is a user's chat" in text) == (400, True)
        expires_ms = int(shop.world().wall() * 1000) + 60_000
        for name in (key, user_prefix("ada")):  # as a replica of release 0.4.0 would mint them
            token = sign(Grant(kind="reply", key=name, expires_ms=expires_ms, issuer=""), [SECRET])
            for line in (f"GET /chat/reply/{key}", "GET /chat/reply?user=ada"):
                assert (await shop.ask(request(line), token))[0] == 403
        assert len((await shop.get(f"GET /chat/reply/{key}", token=await shop.backend("read")))["turns"]) == 2

    run(scenario)


def confusions(seed):
    """The pairs of a user and a chat whose key is wrong, among names that are made of each other's keys."""
    rng = random.Random(seed)
    pieces = ["ada", "m", "A", "~", "~0", "%", "%7E", "%25", "/", "..", " ", "1", "\u00e9", "e\u0301", "\uff5e", "😀"]
    pieces += [user_prefix("ada"), user_prefix("ada")[3:], key_of("ada", "1")]

    def names(count):
        made = {"".join(rng.choices(pieces, k=rng.randint(1, 3))) for _ in range(count)}
        return sorted(name for name in {"ada", "1", *made} if len(name.encode()) <= 60)

    users = {user: user_prefix(user) for user in names(40)}
    seen = set()
    for user, chat in product(users, names(8)):
        key = key_text(key_of(user, chat))
        owners = [one for one, prefix in users.items() if key.startswith(prefix)]
        is_read_back = (user_of(key), chat_of(key), owner_of(f"reply/{key}")) == (user, chat, f"reply/{users[user]}")
        is_with_the_others = slot_of(f"reply/{key}") == slot_of(f"reply/{users[user]}")
        if key in seen or owners != [user] or not is_read_back or not is_with_the_others:
            yield user, chat
        seen.add(key)


@pytest.mark.seeds(quick=[1, 2], soak=range(3, 200))
def test_each_user_and_chat_has_a_key_of_its_own(seed):
    assert list(confusions(seed)) == []


def test_the_keys_never_change():
    assert key_of("a~b%", "x/y") == "a%7Eb%25~adca0d27dbf3~x/y~17"
    assert [user_of(key) for key in ("ada", "ada~1", f"ada~{MARK[:12]}~1~0", "~~", "")] == [None] * 5


def test_the_longest_names_fit_into_a_key_and_others_are_refused():
    assert key_text(key_of("u" * USER_BYTES_MAX, "c" * CHAT_BYTES_MAX))
    assert user_of(key_of(7, "1")) == "7"
    for user in ("", "a\n", "\ud800", None, True, "u" * (USER_BYTES_MAX + 1), "~" * 34):
        with pytest.raises(PayloadInvalid, match="a user is"):
            user_prefix(user)
    for chat in ("", "a\0", "\ud800", "é" * 41):
        with pytest.raises(PayloadInvalid, match="the id of a chat is"):
            key_of("ada", chat)
