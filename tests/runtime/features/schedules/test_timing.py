"""Times as people and models write them are read as meant, or refused with the correction."""

from datetime import datetime
from itertools import islice
from zoneinfo import ZoneInfo

import pytest
from tests.agents import new_agent
from tests.runtime.features.schedules.reminders import attempt, harness
from tests.runtime.harness import Lab, run

from actonce.core.times import read_time_s
from actonce.model.schedule import EveryDays, occurrence_text
from actonce.testing import Harness


async def chat(ctx, given):
    return await attempt(ctx, **given)


def answers(*arguments):
    with harness(chat) as test:
        return [test.submit("chat", {"name": str(number), **given}).result() for number, given in enumerate(arguments)]


def test_spellings_of_one_time():
    clocks = ["09.30", "9:30", "9,30", "9h30", "09.30.00", "9:30am", "at 9:30 A.M.", "0930", "9\uff1a30", "9:30 EST"]
    forms = [f"2027-07-01 {clock}" for clock in [*clocks, "1:30\u202fPM UTC", "15.30+02:00", "15:30 (Europe/Berlin)"]]
    forms += [
        "202707010930",
        202707010930,
        20270701093000.0,
        "2027/7/1 9:30",
        "July 1st, 2027, 9:30",
        "1 Jul 2027 9:30",
    ]
    found = answers(*({"at": form, "tz": "America/New_York"} for form in forms))
    assert dict(zip(forms, found, strict=True)) == dict.fromkeys(forms, "2027-07-01T13:30:00Z")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({"at": "2027-07-01 12am", "tz": "UTC"}, "2027-07-01T00:00:00Z"),
        ({"at": "2027-07-01 12 pm", "tz": "UTC", "cron": "", "every": " "}, "2027-07-01T12:00:00Z"),
        ({"at": "2027-07-01+02:00", "tz": "UTC"}, "2027-06-30T22:00:00Z"),
        ({"at": "2027-01-01 9:00", "tz": "MST"}, "2027-01-01T16:00:00Z"),
        ({"cron": "0 9 1 7 *", "tz": "est"}, "2027-07-01T13:00:00Z"),
        ({"cron": "TZ=EST 0 9 1 7 *"}, "2027-07-01T13:00:00Z"),
        ({"cron": "*/60 */24 * * *", "tz": "", "at": "", "missed": "", "overlap": None}, "2026-10-15T00:00:00Z"),
        ({"every": "day"}, "2026-10-15T12:00"),
        ({"every": "Weekly"}, "2026-10-21T12:00"),
        ({"every": "every 2 hours", "tz": "Europe/Berlin"}, "2026-10-14T14:00"),
        ({"every": "month"}, "'0 9 1 * *'"),
        ({"cron": "*/90 * * * *"}, "every='90m'"),
        ({"cron": "0 0/36 * * *"}, "every='36h'"),
        ({"cron": "0 9 1 7 *", "tz": "MST"}, "2027-07-01T16:00:00Z"),
        ({"at": "2027-07-01 9:00 MST"}, "2027-07-01T16:00:00Z"),
        ({"cron": "0 9 * * *", "tz": "CST"}, "'America/Chicago' or 'Asia/Shanghai'"),
        ({"cron": "0 9 * * *", "tz": "new york"}, "write 'America/New_York'"),
        ({"at": "2027-03-15T09:00-05:00", "tz": "America/New_York"}, "has another offset at that time"),
        ({"at": "2027-01-15T09:00+02:00", "tz": "Europe/Berlin"}, "has another offset at that time"),
        ({"at": "2027-03-15T09:00-04:00", "tz": "America/New_York"}, "2027-03-15T13:00:00Z"),
        ({"at": "2027-11-07T01:30-05:00", "tz": "America/New_York"}, "2027-11-07T06:30:00Z"),
        ({"at": "2027-03-15T09:00-05:00[America/Chicago]", "tz": "America/New_York"}, "2027-03-15T14:00:00Z"),
        ({"at": "2027-03-15T09:00+09:00", "tz": "America/New_York"}, "2027-03-15T00:00:00Z"),
        ({"at": "2027-07-01T09:00Z", "tz": "Europe/London"}, "2027-07-01T09:00:00Z"),
        ({"at": "9:00", "tz": "UTC"}, "begin with the date"),
        ({"at": "202707010900"}, "needs a time zone"),
        ({"at": "2027-07-01 09.5", "tz": "UTC"}, "with a colon"),
        ({"at": "2027-07-01 13:00 am", "tz": "UTC"}, "from 1 to 12"),
        ({"at": "2027-07-01 9-10", "tz": "UTC"}, "a time such as"),
        ({"at": "2027-07-01 9:00-10:00", "tz": "UTC"}, "a time such as"),
        ({"at": "01/07/2027 9:00", "tz": "UTC"}, "a time such as"),
    ],
)
def test_the_next_time_or_the_correction(given, expected):
    assert expected in answers(given)[0]


@pytest.mark.parametrize("text", ["2027-11-07 01:30 EST", "2027-11-06 23:30 MST", "2027-11-07T06:30.000Z"])
def test_a_time_that_a_sleeping_task_has_given_is_still_read(text):
    assert occurrence_text(read_time_s(text)) == "2027-11-07T06:30:00Z"


def test_whole_days_keep_their_local_time_and_gaining_a_zone_moves_nothing():
    with harness(chat) as test:
        test.submit("chat", {"every": "week"})
        test.skip("2d")
        test.submit("chat", {"every": "week", "tz": "Europe/Berlin"})
        test.skip("13d")
        assert test.posts() == ["10-21 12:00 hi ada", "10-28 13:00 hi ada"]


def test_a_daily_time_that_the_clocks_skip_or_repeat_fires_once_a_day():
    zone = ZoneInfo("Europe/Berlin")
    rhythm = EveryDays(1, int(datetime(2026, 12, 31, 2, 30, tzinfo=zone).timestamp()), zone)
    slots = list(islice(rhythm.occurrences(rhythm.start), 365))
    assert [datetime.fromtimestamp(slot, zone).timetuple().tm_yday for slot in slots] == list(range(1, 366))
    assert [next(rhythm.occurrences(slot)) for slot in slots[:-1]] == slots[1:]
    assert [next(rhythm.occurrences(slot - 1)) for slot in slots] == slots


def test_declared_schedules(caplog):
    agent = new_agent("clock")
    slots = []

    async def note(ctx, occurrence):
        slots.append(occurrence["slot"][11:16])

    agent.cron("0 9 * * *", name="east", tz="EST")(note)
    agent.cron("0 9 * * *", name="mountain", tz="MST")(note)
    agent.cron("*/90 20 * * *", name="step", tz=None, missed="", overlap=None)(note)
    agent.every("day", name="daily", missed=None, overlap="")(note)
    assert "America/Denver" in caplog.text
    assert "every='90m'" in caplog.text
    with Harness(agent, start="2027-07-01T12:00:00Z", schedules=True) as test:
        test.skip("1d")
    assert slots == ["13:00", "16:00", "20:00", "00:00"]


def test_the_scheduler_reads_an_abbreviated_zone_as_its_region():
    async def scenario():
        agent = new_agent("clock")
        agent.cron("0 9 * * *", name="east", tz="EST")(chat)
        lab = Lab(agent, "a")
        await lab.form()
        marks = lab.engine("a").ledger.state.marks
        assert await lab.until(lambda: "east" in marks, 60)
        assert marks["east"].rhythm == "0 9 * * * (America/New_York)"

    run(scenario)
