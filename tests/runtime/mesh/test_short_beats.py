"""A short heartbeat tells its receiver what the whole one would, or nothing."""

import pytest
from msgspec.structs import replace
from tests.agents import new_agent
from tests.runtime.harness import Lab, run

from actonce.mesh.short_beats import ShortBeats
from actonce.mesh.wire.messages import Heartbeat, decode, encode

FIRST = Heartbeat(10.0, 3.0, 7, bytes(8), {}, free=32, wall_s=1000.0)
LATER = replace(FIRST, sent=10.25, echo=3.5, wall_s=1000.25, held_ms=4, round_trip_ms=9)


def frames_of(*beats):
    sender = ShortBeats()
    return [sender.encode(beat, may_shorten=True) for beat in beats]


def read(*frames):
    receiver = ShortBeats()
    return [receiver.decode(decode(frame), frame) for frame in frames]


def test_new_times_take_half_the_bytes():
    whole, short = frames_of(FIRST, LATER)
    assert len(short) < len(whole) / 2
    assert read(whole, short) == [FIRST, LATER]


@pytest.mark.parametrize(
    "news", [{"read": {1: 2}}, {"view": 8}, {"condition": 1}, {"wall_s": 5000.0}, {"sent": 110.0, "wall_s": 1100.0}]
)
def test_news_needs_a_whole_heartbeat(news):
    assert frames_of(FIRST, replace(LATER, **news))[1] == encode(replace(LATER, **news))


def test_a_short_heartbeat_does_not_count_without_its_whole_one():
    old, _, short = frames_of(replace(FIRST, view=6), FIRST, LATER)
    assert read(short, old, short)[::2] == [None, None]


def test_a_missed_whole_heartbeat_is_repeated_before_contact_ends():
    async def scenario():
        lab = Lab(new_agent("kevin"), "ab")
        engine = await lab.form()
        await lab.lapse(15)
        beats = engine.gossip.sessions["b"]._beats
        beats.received = None
        assert not await lab.until(lambda: not lab.all_act(), 2)
        assert beats.received is not None

    run(scenario)
