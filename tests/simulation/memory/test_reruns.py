"""Handlers that read shared memory, and run again after another task has changed it.

Some need the new values, such as a retry with a new token. Others need the values that their steps were given.
"""

import asyncio

import pytest
from tests.agents import new_agent
from tests.marks import require

from actonce import CallableSink, Step, TaskFailed
from actonce.testing import Harness


async def echo(value=None):
    return value


async def do(ctx, code):
    m = ctx.memory
    exec(code, {"m": m, "l": m.list("l"), "t": m.text("t"), "c": m.counter("c"), "d": m.map("d"), "s": m.set("s")})


@pytest.fixture
def start(run_agent):
    def start(job, setup="", merge=None, strict=False, **options):
        agent = new_agent("probe")
        agent.sink("out", CallableSink(lambda body, key: 1))
        agent.task("job", **options)(job)
        agent.task("do")(do)
        if merge:
            agent.merge("r")(merge)
        bot = run_agent(agent, strict=strict)
        bot.submit("do", setup)
        return bot

    return start


def across_wait(start, job, setup, change, name, **options):
    """Return the job's result and the value of a name, after memory has changed while the job waited."""
    bot = start(job, setup, **options)
    task = bot.submit("job")
    bot.skip("5m")
    bot.submit("do", change)
    result = task.result(within="4h")
    bot.skip("10s")
    return result, bot.memory(name)


def test_a_retry_with_a_new_token(start):
    async def send(token):
        if token == "old":
            raise ConnectionError

    async def job(ctx, _):
        token = ctx.memory["r"]
        with ctx.may_differ():
            await ctx.step("fetch", echo, token)
        await ctx.step("send", send, token)

    assert across_wait(start, job, "m['r']='old'", "m['r']='new'", "r", retry_for="10m") == (None, "new")


def test_a_retry_that_keeps_the_token_of_a_finished_step_names_the_cure(start, caplog):
    async def send(token):
        if token == "old":
            raise ConnectionError

    async def job(ctx, _):
        token = ctx.memory["r"]
        await ctx.step("fetch", echo, token)
        await ctx.step("send", send, token)

    with pytest.raises(TaskFailed, match="ConnectionError"):
        across_wait(start, job, "m['r']='old'", "m['r']='new'", "r", retry_for="10m")
    assert "read a token inside the step that needs it" in caplog.text


def test_a_retry_until_all_parts_are_there(start):
    async def job(ctx, _):
        parts = list(ctx.memory.list("l"))
        with ctx.may_differ():
            await ctx.step("log", echo, parts)
        if len(parts) < 2:
            raise ConnectionError
        return parts

    assert across_wait(start, job, "l.append(1)", "l.append(2)", "l", retry_for="10m") == ([1, 2], [1, 2])


def test_a_retry_does_not_get_the_sum_of_fewer_parts(start, caplog):
    async def job(ctx, _):
        parts = list(ctx.memory.list("l"))
        total = await ctx.step("sum", sum, parts)
        if len(parts) < 2:
            raise ConnectionError
        return total

    with pytest.raises(TaskFailed, match="ConnectionError"):
        across_wait(start, job, "l.append(1)", "l.append(2)", "l", retry_for="10m")
    assert "a retry cannot see newer memory: raise before that call" in caplog.text


@pytest.mark.usefixtures("allow_races")
def test_an_increment_before_a_wait(start):
    async def job(ctx, _):
        ctx.memory["r"] += 1
        await ctx.step("work", echo)
        await ctx.sleep("1h")

    assert across_wait(start, job, "m['r']=0", "m['r']+=1", "r") == (None, 2)


def seats(start, client, step="check"):
    async def job(ctx, _):
        seat = ctx.memory.list("l").pop(0)
        await ctx.step(step, lambda *_: None, "ann", client)
        await ctx.sleep("1h")
        return seat

    return across_wait(start, job, "l.append(1);l.append(2)", "l.pop(0)", "l")[0]


@pytest.mark.usefixtures("allow_races")
def test_two_buyers_apart(start):
    assert seats(start, None) == 2


@pytest.mark.usefixtures("allow_races")
def test_two_buyers_apart_if_a_step_has_a_client(start):
    assert seats(start, object()) == 2


@pytest.mark.usefixtures("allow_races")
def test_two_buyers_apart_if_a_step_has_a_key(start):
    assert seats(start, None, Step("check", key="ann")) == 2


def test_a_limit_that_is_read_before_a_step_with_a_client(start):
    async def job(ctx, _):
        spent = ctx.memory.counter("c").value
        await ctx.step("check", lambda *_: None, object())
        await ctx.sleep("1h")
        return spent < 10

    assert across_wait(start, job, "c.add(1)", "c.add(20)", "c") == (False, 21)


def test_polling_a_text(start):
    async def job(ctx, _):
        while "go" not in await ctx.step("judge", echo, str(ctx.memory.text("t"))):
            await ctx.sleep("1h")
        ctx.memory.text("t").set("done\n")

    assert across_wait(start, job, "t.set('a\\n')", "t.append('go\\n')", "t") == (None, "done\n")


def test_polling_a_text_in_a_step(start):
    async def job(ctx, _):
        while "go" not in await ctx.step("read", lambda: str(ctx.memory.text("t"))):
            await ctx.sleep("1h")
        ctx.memory.text("t").set("done\n")

    assert across_wait(start, job, "t.set('a\\n')", "t.append('go\\n')", "t") == (None, "done\n")


def test_a_check_of_a_text_after_an_approval(start):
    async def job(ctx, _):
        before = await ctx.step("read", lambda: str(ctx.memory.text("t")))
        await ctx.wait_for("approval")
        return before == await ctx.step("read again", lambda: str(ctx.memory.text("t")))

    bot = start(job, "t.set('a')")
    task = bot.submit("job")
    bot.skip("1h")
    bot.submit("do", "t.set('b')")
    task.signal("approval", True)
    assert task.result() is False


def test_polling_a_list(start):
    async def job(ctx, _):
        while await ctx.step("judge", echo, len(ctx.memory.list("l"))) < 2:
            await ctx.sleep("1h")

    assert across_wait(start, job, "l.append(1)", "l.append(2)", "l") == (None, [1, 2])


def test_the_last_item_of_a_trimmed_list(start):
    async def job(ctx, _):
        seen = await ctx.step("model", echo, ctx.memory.list("l")[-1])
        await ctx.sleep("1h")
        return seen

    assert across_wait(start, job, "l.append(1)", "l.append(2);l.trim(1)", "l", retries=0) == (1, [2])


@pytest.mark.usefixtures("allow_races")
def test_the_last_item_of_a_popped_list(start):
    async def job(ctx, _):
        seen = await ctx.step("model", echo, ctx.memory.list("l")[-1])
        await ctx.sleep("1h")
        return seen

    assert across_wait(start, job, "l.append(1)", "l.append(2);l.pop(0)", "l", retries=0) == (1, [2])


def edits(start, base, *changes):
    async def job(ctx, new):
        str(ctx.memory.text("t"))
        await asyncio.sleep(2)
        ctx.memory.text("t").set(new)

    bot = start(job, f"t.set({base!r})")
    for new in changes:
        bot.submit("job", new, run=False)
    bot.skip("10s")
    return bot.memory("t")


def test_two_edits_of_one_paragraph(start):
    assert (
        edits(start, "Ann is 30. Bob is 40.", "Ann is 31. Bob is 40.", "Ann is 30. Bob is 41.")
        == "Ann is 31. Bob is 41."
    )


def test_two_equal_log_lines(start):
    assert edits(start, "log\n", "log\ntea\n", "log\ntea\n") == "log\ntea\ntea\n"


def test_a_clash(start):
    assert sorted(edits(start, "owes 40\n", "owes 50\n", "owes 60\n").splitlines()) == ["owes 50", "owes 60"]


def digest(start, take, setup, change, name, call=lambda ctx, x: ctx.step("model", echo, x), **options):
    async def job(ctx, _):
        summary = await call(ctx, take(ctx.memory))
        await ctx.sleep("1h")
        return summary

    return across_wait(start, job, setup, change, name, **options)


def drain(m):
    return [m.list("l").pop(0) for _ in range(len(m.list("l")))]


ONE_MORE = ("l.append(1)", "l.append(2)", "l")


def test_clear(start):
    assert digest(start, lambda m: (list(m.list("l")), m.list("l").clear())[0], *ONE_MORE) == ([1], [2])


def test_trim(start):
    assert digest(start, lambda m: (list(m.list("l")), m.list("l").trim(0))[0], *ONE_MORE) == ([1], [2])


@pytest.mark.usefixtures("allow_races")
def test_a_lambda(start):
    assert digest(start, drain, *ONE_MORE, call=lambda ctx, x: ctx.step("model", lambda: list(x))) == ([1], [2])


@pytest.mark.usefixtures("allow_races")
def test_a_step_with_a_key(start):
    assert digest(start, drain, *ONE_MORE, call=lambda ctx, x: ctx.step(Step("model", key="k"), echo, x)) == ([1], [2])


@pytest.mark.usefixtures("allow_races")
def test_a_post(start):
    assert digest(start, drain, *ONE_MORE, call=lambda ctx, x: ctx.post("out", x))[1] == [2]


@pytest.mark.usefixtures("allow_races")
def test_parallel_steps(start):
    async def call(ctx, items):
        return await ctx.step("all", echo, await asyncio.gather(*(ctx.step("one", echo, x) for x in items)))

    assert digest(start, drain, "l.append(0);l.append(1)", "l.append(2)", "l", call=call) == ([0, 1], [2])


@pytest.mark.usefixtures("allow_races")
def test_an_item_that_another_worker_took(start):
    assert digest(start, lambda m: m.list("l").pop(0), "l.append(1);l.append(2)", "l.pop(0)", "l") == (1, [2])


def test_a_counter_reset(start):
    assert digest(start, lambda m: (m.counter("c").value, m.counter("c").clear())[0], "c.add(10)", "c.add(5)", "c") == (
        10,
        5,
    )


def test_a_set(start):
    def take(m):
        return [m.set("s").discard(x) or x for x in list(m.set("s"))]

    assert digest(start, take, "s.add('a')", "s.add('b')", "s") == (["a"], ["b"])


def test_a_map(start):
    def take(m):
        return ([m.map("d")[x] for x in m.map("d")], m.map("d").clear())[0]

    assert digest(start, take, "d['a']=1", "d['a']=2", "d") == ([1], {"a": 2})


def test_a_step_keeps_the_register_that_another_task_overwrites_before_a_crash(start):
    async def job(ctx, _):
        customer = ctx.memory["r"]
        quoted = await ctx.step("quote", echo, customer)
        await ctx.step("think", asyncio.sleep, 60)
        return [customer, quoted]

    bot = start(job, "m['r']='ann'")
    task = bot.submit("job", run=False)
    bot.skip("1s")
    bot.submit("do", "m['r']='bob'", run=False)
    bot.skip("1s")
    bot.crash()
    assert (task.result(within="1h"), bot.memory("r")) == (["ann", "ann"], "bob")


def test_a_merged_register(start):
    async def union(ctx, conflict):
        return sorted({x for one in conflict.values for x in one.value})

    async def job(ctx, _):
        ctx.memory["r"] = await ctx.step("model", echo, [*ctx.memory["r"], 2])
        await ctx.sleep("1h")

    assert across_wait(start, job, "m['r']=[1]", "m['r']=[1,3]", "r", merge=union) == (None, [1, 2, 3])


@pytest.mark.usefixtures("allow_races")
def test_a_sync_handler(start):
    def job(ctx, _):
        summary = ctx.step("model", list, drain(ctx.memory))
        ctx.sleep("1h")
        return summary

    assert across_wait(start, job, *ONE_MORE) == ([1], [2])


@pytest.mark.slow
def test_a_framework_that_tidies(start):
    require("pydantic_ai")
    from pydantic_ai import Agent as Model
    from pydantic_ai.messages import ModelResponse, TextPart
    from pydantic_ai.models.function import FunctionModel

    from actonce.integrations.pydantic_ai import ActonceDurability

    async def answer(messages, info):
        return ModelResponse([TextPart(messages[-1].parts[-1].content.upper())])

    model = Model(FunctionModel(answer), capabilities=[ActonceDurability()])

    async def job(ctx, _):
        tidy = await model.run(str(ctx.memory.text("t")))
        await ctx.sleep("1h")
        ctx.memory.text("t").set(tidy.output)

    assert across_wait(start, job, "t.set('a\\n')", "t.append('b\\n')", "t") == (None, "A\nb\n")


def test_a_tidy_up_that_raises_its_own_error(start):
    async def job(ctx, _):
        tidy = await ctx.step("model", str.upper, str(ctx.memory.text("t")))
        if "r" not in ctx.memory:
            raise ConnectionError
        ctx.memory.text("t").set(tidy)

    assert across_wait(start, job, "t.set('a\\n')", "t.append('b\\n');m['r']=1", "t", retry_for="1h") == (
        None,
        "A\nb\n",
    )


@pytest.mark.parametrize("delay", ["approval", "outage"])
@pytest.mark.usefixtures("allow_races")
def test_a_note_that_arrives_during_a_digest_stays(start, delay):
    outage = [True] if delay == "outage" else []

    async def translate(notes):
        if outage:
            raise ConnectionError("the service is down")
        return notes

    async def job(ctx, _):
        summary = await ctx.step("summarise", echo, drain(ctx.memory))
        summary = await ctx.step("translate", translate, summary)
        await ctx.wait_for("approval")
        await ctx.post("out", summary)

    bot = start(job, "l.append(1);l.append(2)", strict=True, retry_for="2h")
    task = bot.submit("job")
    bot.skip("2m")
    bot.submit("do", "l.append(3)")
    outage.clear()
    task.signal("approval", True)
    task.result(within="1h")
    assert (bot.posts(), bot.memory("l")) == ([[1, 2]], [3])


@pytest.mark.parametrize("reads_in_a_step", [False, True])
def test_a_resumed_tidy_up_keeps_newer_notes(start, reads_in_a_step):
    async def model(notes):
        await asyncio.sleep(20)
        return notes.upper()

    async def job(ctx, _):
        async def read():
            return str(ctx.memory.text("t"))

        notes = await (ctx.step("read", read) if reads_in_a_step else read())
        ctx.memory.text("t").set(await ctx.step("model", model, notes))

    bot = start(job, "t.set('ann\\n')")
    bot.at("before step model", lambda: bot.submit("do", "t.append('bob\\n')"))
    bot.crash(at="after step model")
    bot.submit("job").result(within="1m")
    assert bot.memory("t") == "ANN\nbob\n"


def test_a_strict_test_names_the_line_that_clears_what_a_retry_has_read_anew():
    agent = new_agent("probe")

    @agent.task("add")
    async def add(ctx, part):
        ctx.memory.list("parts").append(part)

    @agent.task("join", retry_for="10m")
    async def join(ctx, _):
        parts = list(ctx.memory.list("parts"))
        with ctx.may_differ():
            await ctx.step("count", len, parts)
        if len(parts) < 2:
            raise ConnectionError
        ctx.memory.list("parts").clear()

    def play():
        with Harness(agent, strict=True) as bot:
            bot.submit("add", 1)
            bot.submit("join")
            bot.submit("add", 2)
            bot.skip("3m")

    with pytest.raises(AssertionError, match=r"test_reruns.py:\d+: it changes 'parts'"):
        play()
