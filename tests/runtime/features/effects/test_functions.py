"""`ctx.effect`: a function is called once, and its doubts and errors are handled as documented."""

import asyncio

import pytest
from tests.runtime.features.effects.room import effect_of
from tests.runtime.features.steps.scripted import TASK, Script

import actonce
from actonce import ConfigError, Effect, EffectFailed, SinkRefused, SinkUnknown
from actonce.core.sink import RecipientPaused
from actonce.facade.status.reporting import post_row
from actonce_crdt import is_dismissed, pack_value

KEY = f"{TASK}/mail#0"


class Mailer(Script):
    def __init__(self):
        super().__init__()
        self.sent = []

    async def send(self, text):
        self.sent.append((effect_of(actonce.idempotency_key()), text))
        return f"sent {text}"

    async def send_and_die(self, text):
        result = await self.send(text)
        await self.crash()
        return result

    def row(self, key=KEY):
        return post_row(key, self.lab.engine("a").ledger.view_of(TASK).effects[key])

    def open_doubts(self):
        return [doubt.key for doubt in self.lab.engine("a").doubts.open()]

    def resolve(self, key, answer, result=None):
        self.lab.engine("a").doubts.resolve(key, answer, lambda word: None, result)


def test_a_rerun_with_other_arguments_stops_the_task():
    script = Mailer()
    texts = iter("ab")

    @script.task()
    async def job(ctx, payload):
        found = await ctx.effect("mail", script.send, next(texts))
        await script.crash()
        return found

    assert script.run()[1].startswith("StepsChanged")
    assert script.sent == [(KEY, "a")]


def test_a_paused_recipient_costs_no_try():
    script = Mailer()
    pauses = list(range(20))

    async def send():
        if pauses:
            raise RecipientPaused(f"pause {pauses.pop()}", 0.1)
        return await script.send("a")

    @script.task()
    async def job(ctx, payload):
        return [await ctx.effect("mail", send), ctx.attempt]

    assert script.run() == (True, ["sent a", 1])


def test_a_rerun_gets_the_result():
    script = Mailer()

    @script.task()
    async def job(ctx, payload):
        found = [await ctx.effect("mail", script.send, text) for text in "ab"]
        await script.crash()
        return found

    assert script.run() == (True, ["sent a", "sent b"])
    assert script.sent == [(KEY, "a"), (f"{TASK}/mail#2#0", "b")]
    row = script.row()
    assert (row["state"], row["sink"], row["body"]) == ("posted", "effect:mail", {"args": ["a"], "kwargs": {}})


@pytest.mark.parametrize(
    ("answer", "outcome", "calls"),
    [("resend", (True, "sent a"), 2), ("posted", (True, "by hand"), 1), ("skip", (False, "EffectFailed"), 1)],
)
@pytest.mark.parametrize("in_step", [False, True])
def test_a_doubt_pauses_the_task_until_an_operator_resolves_it(answer, outcome, calls, in_step):
    script = Mailer()
    key = f"{TASK}/tool/mail#0" if in_step else KEY

    @script.task()
    async def job(ctx, payload):
        async def tool():
            return await ctx.effect("mail", script.send_and_die, "a")

        return await (ctx.step("tool", tool) if in_step else tool())

    async def then():
        await script.lab.lapse(20)
        assert (script.lab.state(TASK).done, len(script.sent)) == (None, 1)
        assert (script.open_doubts(), script.row(key)["state"]) == ([key], "in doubt")
        script.resolve(key, answer, pack_value("by hand") if answer == "posted" else None)
        ok, result = await script.outcome()
        return ok, result if ok else result.partition(":")[0]

    assert script.run(then) == outcome
    assert script.sent == [(key, "a")] * calls


def test_an_operators_skip_is_replayed_although_it_was_resolved_otherwise_since():
    script = Mailer()

    @script.task()
    async def job(ctx, payload):
        try:
            result = await ctx.effect("mail", script.send_and_die, "a")
        except EffectFailed:
            result = await ctx.step("tell", str, "given up")
        if script.crashes == 1:
            script.resolve(KEY, "posted")
            await script.lab.lapse(1)
            await script.crash(times=2)
        return result

    async def then():
        await script.lab.lapse(5)
        script.resolve(KEY, "skip")
        return await script.outcome()

    assert script.run(then) == (True, "given up")
    assert len(script.sent) == 1


@pytest.mark.parametrize(
    ("options", "result", "calls"),
    [
        ({"on_doubt": "skip"}, None, 1),
        ({"on_doubt": "repeat"}, "sent a", 2),
        ({"lookup": lambda key: key == f"kevin/{KEY}" and "found"}, "found", 1),
        ({"lookup": lambda key: None, "lookup_lag": 0}, "sent a", 2),
    ],
)
def test_policies_and_lookups(options, result, calls):
    script = Mailer()

    @script.task(retries=0)
    async def job(ctx, payload):
        return await ctx.effect(Effect("mail", **options), script.send_and_die, "a")

    assert script.run() == (True, result)
    assert script.sent == [(KEY, "a")] * calls


def test_a_caught_refusal_is_replayed_even_without_a_later_step():
    script = Mailer()

    def send():
        raise KeyError(f"no such user {script.count('send')}")

    @script.task()
    async def job(ctx, payload):
        try:
            await ctx.effect(Effect("mail", refusals=KeyError), send)
        except KeyError as error:
            await script.crash()
            return error.args[0]

    assert script.run() == (True, "no such user 1")
    assert (script.row()["state"], script.open_doubts()) == ("skipped", [])
    assert is_dismissed(script.lab.engine("a").ledger.view_of(TASK).effects[KEY]), "no health warning"


def test_after_an_unclear_error_only_an_operator_has_the_function_called_again():
    script = Mailer()

    def send():
        if script.count("send") == 1:
            raise ConnectionResetError("after the request")
        return "sent"

    script.task(retries=2)(lambda ctx, _: ctx.effect("mail", send))

    async def then():
        await script.lab.lapse(20)
        assert (script.calls["send"], script.open_doubts()) == (1, [KEY])
        script.resolve(KEY, "resend")
        return await script.outcome()

    assert script.run(then) == (True, "sent")


def test_a_lookup_overrules_an_error():
    script = Mailer()
    mail = Effect("mail", lookup=lambda key: key == f"kevin/{KEY}" and "found")
    script.task(retries=0)(lambda ctx, _: ctx.effect(mail, lambda: 1 / 0))
    assert script.run() == (True, "found")


@pytest.mark.parametrize(
    ("error", "outcome", "calls"),
    [
        (SinkRefused("busy"), "sent", 2),
        (SinkRefused("no", permanent=True), "EffectFailed", 1),
        (SinkUnknown("no answer"), "in doubt", 1),
        (None, "in doubt", 1),
    ],
)
def test_refusals_and_timeouts(error, outcome, calls):
    script = Mailer()

    async def send():
        if script.count("send") > 1:
            return "sent"
        if error is None:
            await asyncio.Event().wait()
        raise error

    @script.task(retries=0)
    async def job(ctx, payload):
        return await ctx.effect(Effect("mail", timeout="1s"), send)

    async def then():
        await script.lab.lapse(20)
        return "in doubt" if script.open_doubts() else (await script.outcome())[1].partition(":")[0]

    assert script.run(then) == outcome
    assert script.calls["send"] == calls


@pytest.mark.parametrize("on_changed", ["fail", "adapt"])
def test_parallel_effects_in_another_order(on_changed):
    script = Mailer()

    @script.task(on_changed=on_changed)
    async def job(ctx, payload):
        await ctx.step(f"version {script.crashes}" if on_changed == "adapt" else "same", dict)
        texts = "ba" if script.crashes else "ab"
        found = await asyncio.gather(*(ctx.effect("mail", script.send, text) for text in texts))
        await script.crash()
        return found

    assert script.run() == (True, ["sent b", "sent a"])
    assert len(script.sent) == 2


def test_parallel_effects_whose_arguments_changed_are_not_repeated():
    script = Mailer()

    @script.task()
    async def job(ctx, payload):
        await asyncio.gather(*(ctx.effect("mail", script.send, f"{text} {script.crashes}") for text in "ab"))
        await script.crash()

    assert script.run()[1].startswith("StepsChanged")
    assert len(script.sent) == 2


def test_a_key_names_one_effect():
    script = Mailer()

    @script.task(retries=0)
    async def job(ctx, payload):
        for text in "ab":
            await ctx.effect(Effect("mail", key=7), script.send, text)

    assert script.run()[1].startswith("KeyReused")
    assert script.sent == [(f"{TASK}/mail:7#0", "a")]


def test_misuse_is_refused():
    with pytest.raises(ConfigError, match="only inside"):
        actonce.idempotency_key()
    with pytest.raises(ConfigError, match="on_doubt"):
        Effect("mail", on_doubt="retry")
    with pytest.raises(ConfigError, match="called with key"):
        Effect("mail", lookup=lambda: None)
