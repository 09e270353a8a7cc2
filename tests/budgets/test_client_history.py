"""The growth of a chat whose client sends its whole history with each message."""

import base64
import random
from collections import Counter

import pytest
from benchmarks.turns.counts import count_requests
from tests.budgets.limits import check
from tests.runtime.harness import run
from tests.simulation.chats.chatting import content, start, store_payloads_whole

from actonce import LAN

TURNS = 10
MESSAGE_BYTES = 1_000
HINT = "Each turn should store and send only its new messages: see runtime/docs/internals/blobs.md."


def text(seed):
    return base64.b64encode(random.Random(seed).randbytes(MESSAGE_BYTES * 3 // 4)).decode()


async def reply(ctx, message):
    return text(f"answer to {len(message['messages'])}")


async def bytes_of_chat(turns):
    """Those that two replicas write to their journals and blob stores, and those that they send."""
    user = await start(reply, "ab", settings=LAN, history="client")
    counts = Counter()
    user.lab.network.inspect = lambda process, frame: counts.update(sent=len(frame))
    for node in user.lab.nodes.values():
        count_requests(node.world, counts)
    messages = []
    for number in range(turns):
        messages.append({"role": "user", "content": text(number)})
        body = {"model": "reply", "messages": messages}
        answer = await content(await user.request("POST /v1/chat/completions", body, {"x-conversation-id": "ada"}))
        assert answer == text(f"answer to {len(messages)}")
        messages.append({"role": "assistant", "content": answer})
    blobs = sum(len(data) for node in user.lab.nodes.values() for data in node.disk.blobs.files.values())
    return {"stored": counts["bytes of journal rows"] + blobs, "gossiped": counts["sent"]}


def check_chat():
    few, many = (run(bytes_of_chat, turns) for turns in (TURNS, 10 * TURNS))
    check({f"client history: {name} bytes": many[name] / few[name] for name in few}, HINT)


def test_a_turn_does_not_store_or_send_the_earlier_ones_again():
    check_chat()


@pytest.mark.slow
def test_a_chat_that_shares_no_history_exceeds_both_budgets(bug_patch):
    store_payloads_whole(bug_patch)
    with pytest.raises(pytest.fail.Exception, match=r"(?s)stored bytes.*gossiped bytes"):
        check_chat()
