"""Spellings of cron lines from other schedulers fire when their plain form does."""

from itertools import islice

import pytest

from actonce import ConfigError
from actonce.model.schedule import read_cron


def occurrences(line, tz="UTC"):
    return list(islice(read_cron(line, tz).occurrences(1_800_000_000), 20))


@pytest.mark.parametrize(
    ("spelling", "plain"),
    [
        ("0 8 * * sat-sun", "0 8 * * 0,6"),
        ("0 8 * * Mon-Sun", "0 8 * * *"),
        ("0 8 * * Friday-Monday", "0 8 * * 0,1,5,6"),
        ("0 8 * * 7-2", "0 8 * * 0-2"),
        ("0 8 * * mon\u2013fri", "0 8 * * 1-5"),
        ("0 8 * * tues, thurs", "0 8 * * 2,4"),
        ("0 8 * * monday#2", "0 8 * * 1#2"),
        ("0 8 1 november-feb *", "0 8 1 1,2,11,12 *"),
        ("0 21-3/2 * * *", "0 1,3,21,23 * * *"),
        ("0 8 ? * MON", "0 8 * * 1"),
        ("0 0 8 15 * ?", "0 8 15 * *"),
        ("0 0 8 ? * MON#2 *", "0 8 * * 1#2"),
        ("@Minutely", "* * * * *"),
    ],
)
def test_spellings(spelling, plain):
    assert occurrences(spelling) == occurrences(plain)


def test_a_zone_in_the_line():
    assert occurrences("CRON_TZ=Asia/Tokyo @daily") == occurrences("0 0 * * *", "Asia/Tokyo")
    with pytest.raises(ConfigError, match="another time zone"):
        read_cron("TZ=Asia/Tokyo 0 8 * * *", "Europe/Berlin")


@pytest.mark.parametrize("line", [" 0  8 * *\tMON-fri ", "0 8 * * 0-7", "0 8 LW * *", "*/5 * * * * 5L", "0 8 * * 5-7"])
def test_a_line_that_was_always_valid_keeps_the_text_that_identifies_its_schedule(line):
    assert read_cron(line, "UTC").describe() == f"{line} (UTC)"


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("0 0 8 ? * 2", "Quartz counts weekdays"),
        ("0 0 8 * * 2-6 *", "Quartz counts weekdays"),
        ("0 8 ? * MON *", "bad hour"),
        ("0 0 8 ? * MON 2030", "wrong number of fields"),
        ("0 8 * * mondays", "bad day-of-week"),
        ("0 25-2 * * *", "bad hour"),
        ("@every 5m", "Agent.every"),
    ],
)
def test_a_line_that_is_not_clear_is_refused(line, cause):
    with pytest.raises(ConfigError, match=cause):
        read_cron(line, "UTC")
