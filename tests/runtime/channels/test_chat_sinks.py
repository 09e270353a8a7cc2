"""The sinks of Telegram, Slack and Discord, with the real libraries against loopback services."""

import asyncio
import time

import anyio
import pytest
from tests.agents import new_agent
from tests.runtime.channels.bots import only

from actonce import ConfigError, GateClosed, PayloadTooLarge, SinkRefused, SinkUnknown
from actonce.core.breaker import FAILURES_MAX
from actonce.features.effects.endpoints import endpoint_pool
from actonce.sinks.contract_suite import SinkContract

pytestmark = pytest.mark.slow


class Bench:
    def __init__(self, server):
        self.server = server

    def body(self, number):
        return {"chat": self.server.chat(1), "text": f"hello {number}"}

    def run(self, test):
        asyncio.run(test())

    def sink(self, timeout_s=10.0):
        return self.server.declare(new_agent("bot"), timeout=timeout_s).sink

    def done(self):
        return [(post.chat, post.text) for post in self.server.posts]

    def hang(self):
        self.server.hangs = True

    def stop(self):
        self.server.stop_listening()


class TestContract(SinkContract):
    @pytest.fixture
    def bench(self, server):
        return Bench(server)


def with_sink(server, test, **options):
    async def run():
        sink = server.declare(new_agent("bot"), **options).sink

        async def publish(text="hello", *, key="k", **fields):
            return await sink.publish({"chat": server.chat(1), "text": text, **fields}, key, 1, lambda: None)

        try:
            return await test(sink, publish)
        finally:
            await sink.aclose()

    return asyncio.run(run())


def sent(server, text, **fields):
    with_sink(server, lambda sink, publish: publish(text, key=text, **fields))
    return server.posts[-1]


@pytest.mark.parametrize("fault", ["reset", 500])
def test_the_library_does_not_send_again(server, fault):
    async def test(sink, publish):
        await publish(key="first")  # the next one may reuse its connection
        server.faults.append(fault)
        with pytest.raises(SinkUnknown):
            await publish()

    with_sink(server, test)
    assert server.requests == 2


def test_a_rate_limit_holds_posts_back(server):
    async def test(sink, publish):
        server.faults.append(server.rate_limit(300))
        for _ in range(2):
            with pytest.raises(SinkRefused) as refused:
                await publish()
            assert not refused.value.permanent
            assert 200 < refused.value.retry_after_s <= 300
            if server.name == "slack":  # the outbox obeys this
                assert sink.paused_until > anyio.current_time() + 200
                return
        assert server.requests == 1
        await publish(chat=server.chat(2))

    with_sink(server, test)


@only("discord")
def test_a_used_up_limit_is_obeyed_before_a_refusal(server):
    async def test(sink, publish):
        server.limit_headers = {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset-After": "300.5"}
        await publish(key="first")
        with pytest.raises(SinkRefused, match="used up"):
            await publish()

    with_sink(server, test)
    assert server.requests == 1


def test_a_wrong_token_is_refused_and_not_shown(server):
    with pytest.raises(SinkRefused) as refused:
        with_sink(server, lambda sink, publish: publish(), token="4242:wrong-secret")
    assert refused.value.permanent
    assert "wrong-secret" not in str(refused.value)


@pytest.mark.parametrize("token", [None, "", "4242:a secret", "4242:sécret"])
def test_a_malformed_token_is_named_but_not_shown(server, token):
    with pytest.raises(ConfigError, match="token") as error:
        server.declare(new_agent("bot"), token=token)
    assert "cret" not in str(error.value)


@pytest.mark.parametrize("fields", [{"text": "x" * 4097}, {"text": " "}, {"text": 7}, {"chat_id": 1}])
def test_a_bad_body_is_refused_for_good(server, fields):
    with pytest.raises(SinkRefused) as refused:
        with_sink(server, lambda sink, publish: publish(**fields))
    assert refused.value.permanent
    assert server.requests == 0


def test_half_an_emoji_is_replaced(server):
    assert sent(server, "cut \ud83d").text == "cut \ufffd"


@only("telegram")
def test_telegram_text_stays_text(server):
    plain = sent(server, "<b>*a*</b>", thread="5", reply_to="3")
    assert plain.text == "<b>*a*</b>"
    assert "parse_mode" not in plain.arguments
    assert plain.arguments["message_thread_id"] == 5
    assert plain.arguments["reply_parameters"] == {"message_id": 3, "allow_sending_without_reply": True}
    assert sent(server, "<b>a</b>", markup=True).arguments["parse_mode"] == "HTML"
    with pytest.raises(PayloadTooLarge, match="HTML cannot be split"):
        server.declare(new_agent("bot")).send(None, 1, "<b>a</b>" * 4097, markup=True)


@only("telegram")
def test_a_reply_to_a_message_that_the_library_cannot_parse_has_a_receipt(server):
    asked = server.say("101", "vote", poll="unparsable")
    assert with_sink(server, lambda sink, publish: publish(reply_to=asked)) == {"chat": "101", "id": "2"}


@only("telegram", "discord")
def test_one_chats_limit_does_not_hold_back_the_others(server):
    async def test(sink, publish):
        pool = endpoint_pool(sink)

        async def post(chat, key):
            await pool.publish({"chat": server.chat(chat), "text": "hello"}, key, 1, lambda: None)

        server.faults.extend(server.rate_limit(300) for _ in range(FAILURES_MAX))
        together = await asyncio.gather(*(post(1, str(key)) for key in range(FAILURES_MAX)), return_exceptions=True)
        assert all(isinstance(error, SinkRefused) for error in together)
        server.faults.clear()
        for key in range(FAILURES_MAX):
            assert not pool.is_backing_off
            with pytest.raises(SinkRefused):
                await post(1, str(key))
        await post(2, "other")

    with_sink(server, test)
    assert [post.chat for post in server.posts] == [server.chat(2)]


@only("slack")
def test_slack_text_stays_text(server):
    plain = sent(server, "<!channel> & <@U1> @here")
    assert plain.text == "&lt;!channel&gt; &amp; &lt;@U1&gt; @here"
    assert (plain.arguments["mrkdwn"], plain.arguments["link_names"]) == (False, False)
    assert sent(server, "*a* <@U1> <!here> <!subteam^S1>", markup=True).text == "*a* <@U1> &lt;!here> &lt;!subteam^S1>"


@only("discord")
def test_discord_text_stays_text(server):
    plain = sent(server, "# [a](b) **c** <@&1> @everyone https://a.example/b_c-d e-mail [f](g)")
    assert plain.text == r"\# \[a\](b) \*\*c\*\* \<@&1\> @everyone https://a.example/b_c-d e-mail \[f\](g)"
    assert plain.arguments["allowed_mentions"] == {"parse": []}
    assert sent(server, "**a** @everyone", markup=True).arguments["allowed_mentions"] == {"parse": ["users"]}


@only("slack")
def test_a_slack_lookup_reads_threads_and_all_pages_and_never_guesses(server):
    async def test(sink, publish):
        thread = server.say("D101", "question")
        for fields in ({}, {"thread": thread}):
            body = sink.stamped({"chat": "D101", "text": "hello", **fields}, time.time() + 3600)  # a wrong clock
            for _ in range(20):
                server.say("D101", "before", thread_ts=thread)
            receipt = await sink.publish(body, str(fields), 1, lambda: None)
            for _ in range(20):
                server.say("D101", "after")
            assert await sink.locate(str(fields), body) == receipt
        server.say("D101", "stripped", thread_ts=thread, metadata={"event_type": "actonce_post"})
        with pytest.raises(SinkUnknown, match="left the keys out"):
            await sink.locate("other", body)
        server.history_status = 403
        with pytest.raises(SinkUnknown, match="missing_scope"):
            await sink.locate("other", body)

    with_sink(server, test)


@only("slack")
def test_a_slack_lookup_finds_a_text_and_a_file_under_a_reply(server):
    async def test(sink, publish):
        reply = server.say("D101", "more", thread_ts=server.say("D101", "question"))
        for key, content in {"a": {"text": "hello"}, "b": {"file": {"name": "a.txt", "content": b"a"}}}.items():
            body = {"chat": "D101", "thread": reply, **content}
            assert await sink.locate(key, body) is None
            receipt = await sink.publish(body, key, 1, lambda: None)
            assert await sink.locate(key, body) == receipt

    with_sink(server, test)


@only("telegram")
def test_telegram_counts_html_without_its_tags(server):
    digest = f'<a href="https://example.org/{"a" * 100}">story</a>' * 45
    assert sent(server, digest, markup=True).text == digest


@only("telegram")
@pytest.mark.parametrize(
    ("name", "content", "form"),
    [
        ("a.png", b"a", "photo"),
        ("a.png", b"panorama", "document"),
        ("a.ogg", b"a", "voice"),
        ("a.pdf", b"a", "document"),
    ],
)
def test_telegram_shows_a_file_in_the_best_form_that_it_accepts(server, name, content, form):
    assert sent(server, "", file={"name": name, "content": content}).arguments[form] == (name, content)
    assert len(server.posts) == 1


@only("telegram", "discord")
def test_a_takeover_during_an_upload_stops_it(server):
    checks = []

    def gate():
        checks.append(True)
        if len(checks) > 2:  # the headers and the body have begun
            raise GateClosed("taken over")

    async def test(sink, publish):
        with pytest.raises(GateClosed):
            await sink.publish({"chat": "101", "file": {"name": "a", "content": bytes(500)}}, "k", 1, gate)
        await publish()

    with_sink(server, test)
    assert server.texts() == ["hello"]


@only("discord")
@pytest.mark.parametrize("url", ["https://example.edu/~ann/notes_1.html", "https://example.org/?f[0]=c_d"])
def test_discord_leaves_a_url_whole(server, url):
    assert sent(server, url).text == url


@only("discord")
def test_discord_answers_without_read_message_history(server, caplog):
    server.may_read_history = False
    assert "message_reference" not in sent(server, "hello", reply_to="3").arguments
    assert "Read Message History" in caplog.text


def test_users_who_block_the_bot_are_no_fault_of_the_sink(server):
    async def test(sink, publish):
        pool = endpoint_pool(sink)
        for number in range(FAILURES_MAX):
            server.faults.append(server.blocked())
            with pytest.raises(SinkRefused) as refused:
                await pool.publish({"chat": server.chat(number), "text": "news"}, str(number), 1, lambda: None)
            assert refused.value.permanent
        return len(pool.endpoints[0].rejected)

    assert with_sink(server, test) == 0
    assert with_sink(server, test, token="4242:revoked") == FAILURES_MAX
