"""`merge=` and `interrupt=` of a channel's handler."""

from functools import partial

import pytest
from tests.agents import new_agent

from actonce import CallableSink, ConfigError
from actonce.channels.channel import Channel
from actonce.channels.messages import Message


class Quiet(Channel):
    def _declare_source(self, *, guard):
        pass

    def escape(self, text):
        return text


def bot(handler, **options):
    agent = new_agent("kevin")
    Quiet(agent, name="chat", sink=CallableSink(print), allow="anyone").on_message(**options)(handler)
    return agent


def say(harness, text, sender="ada", **options):
    return harness.submit("chat", Message(id=text, chat="7", sender=sender, text=text, raw={"n": text}), **options)


async def typed(ctx, message: Message):
    return [message.id, message.text, message.raw]


def untyped(ctx, message):
    return [message["id"], message["text"], message["raw"]]


async def ask(ctx, message: Message):
    if message.text == "order":
        await ctx.post("chat", await ctx.step("model", lambda: "sure?"))
        return (await ctx.next_message()).text


@pytest.mark.parametrize("handler", [typed, untyped])
def test_what_one_sender_writes_in_a_row_is_one_message(run_agent, handler):
    harness = run_agent(bot(handler, merge=True))
    tasks = [say(harness, "a", run=False), say(harness, "b", run=False), say(harness, "c", sender="bo")]
    merged = ["b", "a\nb", {"n": "b", "merged": [{"n": "a"}, {"n": "b"}]}]
    assert [task.result() for task in tasks] == [merged, merged, ["c", "c", {"n": "c"}]]


def test_merging_is_deployed_while_a_turn_waits(run_agent):
    harness = run_agent(bot(ask))
    task = say(harness, "order")
    harness.skip("1h")
    harness.deploy(bot(ask, merge="1s"))
    say(harness, "yes")
    assert task.result() == "yes"
    assert harness.posts() == ["sure?"]


@pytest.mark.parametrize("interrupt", ["stop", ["/stop", "STOP"], lambda message: message.text.endswith("!")])
def test_a_text_or_a_predicate_interrupts(run_agent, interrupt):
    harness = run_agent(bot(ask, interrupt=interrupt, merge=True))
    answered = say(harness, "order")
    say(harness, "do not stop")
    stopped = say(harness, "order")
    say(harness, " Stop!")
    assert [answered.result(), stopped.state] == ["do not stop", "interrupted"]


async def work(ctx, message: Message):
    if message.text == "work":
        await ctx.sleep("1h")
    await ctx.post("chat", [message.text, *message.raw.get("stopped", ())])


def work_in_thread(ctx, message):
    if message["text"] == "work":
        ctx.sleep("1h")
    ctx.post("chat", [message["text"], *message["raw"].get("stopped", ())])


@pytest.mark.parametrize(
    ("handler", "merge", "stop"),
    [
        (work, True, "stop"),
        (work, False, "@bot stop"),
        (work_in_thread, True, "/stop@bot"),
        (partial(work), None, "stop"),
    ],
)
def test_a_stop_word_also_stops_what_its_sender_has_queued(run_agent, handler, merge, stop):
    harness = run_agent(bot(handler, merge=merge, interrupt=["stop", "/stop"]))
    for text, sender in [("work", "ada"), ("delete", "ada"), ("hello", "bo"), ("/wipe", "ada")]:
        say(harness, text, sender)
        harness.skip("5s")
    say(harness, stop, run=False)
    say(harness, "list").result()
    assert harness.posts() == [[stop, "delete", "/wipe"], ["hello"], ["list"]]


def test_a_predicate_goes_ahead_alone_and_leaves_the_queue(run_agent):
    harness = run_agent(bot(work, merge=True, interrupt=lambda message: message.text == "urgent"))
    for text in ("work", "later", "urgent"):
        say(harness, text)
        harness.skip("5s")
    assert harness.posts() == [["urgent"], ["later"]]


def test_a_command_is_merged_with_files_but_with_no_text(run_agent):
    harness = run_agent(bot(work, merge=True))
    for text in ("read", "/etc/hosts", "/reset", "<@U1> !ban eve", "/describe@bot", "", "a"):
        say(harness, text, run=False)
    say(harness, "b").result()
    assert harness.posts() == [["read\n/etc/hosts"], ["/reset"], ["<@U1> !ban eve"], ["/describe@bot"], ["a\nb"]]


@pytest.mark.parametrize("options", [{"merge": "5m"}, {"interrupt": True}, {"interrupt": [""]}])
def test_a_bad_option_is_refused(options):
    with pytest.raises(ConfigError, match=f"{next(iter(options))}="):
        bot(typed, **options)
