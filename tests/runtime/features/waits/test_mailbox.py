"""A mailbox that follows its task's entries says the same as a search of them, in whatever order they come and go."""

import random

import pytest

from actonce.features.waits.mailbox import mailbox_of
from actonce_crdt import Signal, State, Step, pack_value, signal_key

TASK = "loop/k"


def signal(stamp, signal_id, value):
    key = signal_key(TASK, "row", signal_id, value)
    fields = {"name": "row", "id": signal_id, "keyed": True, "sent_ms": 0, "value": value}
    return Signal(key=key, stamp=stamp, author="a", task=TASK, required=True, **fields)


def taking(number, taken):
    label = f"ctx.wait_for row#{number} ended"
    return Step(f"{TASK}/1.a.{number}", number, "a", TASK, 1, number, 0, "", 0, label, "", pack_value([taken.key]))


@pytest.mark.parametrize("shuffle", range(10))
def test_it_agrees_with_a_search(shuffle):
    chance = random.Random(shuffle)
    # Some share their id, and some their whole key, so that an earlier one replaces a later one.
    signals = [signal(stamp, f"={chance.randrange(8)}", pack_value(chance.randrange(2))) for stamp in range(1, 16)]
    records = [*signals, *(taking(number, one) for number, one in enumerate(chance.sample(signals, 4), 1))]
    chance.shuffle(records)
    state = State()
    results = set()

    def check():
        mailbox, present = mailbox_of(state, TASK), state.signals_of(TASK)

        def not_among(found):
            taken_ids = {one.id for one in present if pack_value([one.key]) in found}
            return [one for one in present if one.id not in taken_ids]

        assert list(mailbox.named("row")) == present
        assert mailbox.received == mailbox.count("row") == len({one.id for one in present})
        assert mailbox.unread == len({one.id for one in not_among({step.result for step in state.steps_of(TASK)})})
        assert list(mailbox.untaken("row", results)) == not_among(results)
        assert list(mailbox.untaken("row", results)) == not_among(results)

    for clock, record in enumerate(records):
        state.add((1, clock), record)
        if isinstance(record, Step):
            results.add(record.result)
        check()
    for clock in chance.sample(range(len(records)), len(records)):
        state.remove((1, clock))
        check()
    assert not state.summaries
