"""Durations, times and time zones as people write them, wherever the API takes them."""

import dataclasses
import math
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest
from tests.agents import new_agent

from actonce import LAN, CallableSink, ConfigError, HttpSink, PayloadInvalid, SinkRefused
from actonce.core.naming import as_seconds, parse_duration_s
from actonce.core.times import find_zone, read_time_s
from actonce.features.waits.api import deadline_rule
from actonce.matrix import MatrixSink
from actonce.tasks.readiness import make_terms

NINE_UTC = datetime(2026, 11, 21, 9, tzinfo=UTC).timestamp()
NINETY_MINUTES = [
    5400,
    "5400",
    "5.4e3",
    "1h30m",
    "1H30M",
    "1h 30m",
    "1.5 hours",
    "90 min",
    "90\u00a0min\n",
    "1 hour, 30 minutes",
    "1 hour and 30 mins",
    "PT1H30M",
    "pt90m",
    "1:30:00",
    timedelta(minutes=90),
]


async def job(ctx, payload):
    pass


@pytest.mark.parametrize("form", NINETY_MINUTES, ids=repr)
def test_every_parameter_takes_every_form_of_a_duration(form):
    agent = new_agent("pond")
    agent.task("job", timeout=form, retention=form, placement="primary", stand_in_after=form)(job)
    agent.every(form, name="tick")(job)
    agent.poll(form, kind="job", name="inbox", timeout=form)(job)
    quota = agent.quota("model", 5, form, flight=form, reclaim=form)
    callable_sink = CallableSink(job, dedupe_window_s=form, publish_timeout_s=form)
    http = HttpSink("http://127.0.0.1:1/", timeout_s=form, dedupe_window_s=form)
    matrix = MatrixSink("http://127.0.0.1:1", "token", shared_device=True, timeout_s=form, dedupe_window_s=form)
    spec = agent.tasks["job"]
    seconds = [
        *(spec.timeout_s, spec.retention_s, spec.stand_in_after_s),
        agent.schedules["tick"].rhythm.period_s,
        *(agent.polls["inbox"].period_s, agent.polls["inbox"].timeout_s),
        *(quota.window_s, quota.flight_s, quota.reclaim_s),
        *(sink.publish_timeout_s for sink in (callable_sink, http, matrix)),
        *(sink.dedupe_window_s for sink in (callable_sink, http, matrix)),
        SinkRefused("busy", retry_after_s=form).retry_after_s,
        dataclasses.replace(LAN, retention_s=form).retention_s,
        make_terms(0.0, delay=form).not_before_ms / 1000,
    ]
    assert set(seconds) == {5400}


@pytest.mark.parametrize(
    ("form", "seconds"),
    [("1w", 604_800), ("P2W", 1_209_600), ("1 day, 2:00:00", 93_600), (".5s", 0.5), ("5MS", 0.005), ("minute", 60)],
)
def test_other_units(form, seconds):
    assert parse_duration_s(form) == seconds


@pytest.mark.parametrize(
    ("form", "cause"),
    [
        ("5M", "minutes or months"),
        ("P1M", "no fixed length"),
        ("2 months", "no fixed length"),
        ("0s", "longer than zero"),
        (timedelta(), "longer than zero"),
        *((form, "write") for form in ("1:30", "1h30", "30m1h", "1m1m", "1,5h", "1h,", "P", "-PT5M", "day", "1e999")),
        *((form, "write") for form in ("inf", "nan", True, None, [], timedelta(seconds=-1), "9" * 400)),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_what_is_no_duration_is_refused_with_its_cause(form, cause):
    with pytest.raises(ConfigError, match=f"is not a duration: .*{cause}"):
        parse_duration_s(form)


def test_arguments_in_seconds_keep_their_special_numbers():
    assert [as_seconds(value, name="x_s") for value in (0, -1, math.inf, None, "0s")] == [0, -1, math.inf, None, 0]
    with pytest.raises(ConfigError, match=r"^x_s='soon' is not a duration"):
        as_seconds("soon", name="x_s")


def test_a_sleep_takes_a_duration_or_a_time():
    deadlines = [deadline_rule(until)(1000) for until in ("0s", "30", "PT1M", "2026-11-21 09:00 UTC")]
    assert deadlines == [1000, 31_000, 61_000, NINE_UTC * 1000]
    with pytest.raises(ConfigError, match="needs a time zone"):
        deadline_rule("2026-11-21 09:00")


def test_a_refusal_with_a_bad_delay_stays_a_refusal():
    refusal = SinkRefused("busy", retry_after_s="soon")
    assert refusal.retry_after_s is None
    assert "retry_after_s='soon' is not a duration" in refusal.reason


@pytest.mark.parametrize(
    "form",
    [
        NINE_UTC,
        str(int(NINE_UTC)),
        datetime(2026, 11, 21, 10, tzinfo=ZoneInfo("Europe/Berlin")),
        "2026-11-21T09:00:00.000Z",
        " 2026-11-21t09:00z\n",
        "20261121T090000Z",
        "2026-11-21 10:00:00 +0100",
        "2026-11-21 09:00 UTC",
        "2026-11-21 11:00 GMT+2",
        "2026-11-21 04:00 america/new york",
        "2026-11-21T10:00[Europe/Berlin]",
        "2026-11-21T10:00+01:00[Europe/Berlin]",
        "2026-11-21 Pacific/Gambier",
        "Sat, 21 Nov 2026 09:00:00 GMT",
        "21 Nov 2026 09:00:00 -0000",
    ],
    ids=repr,
)
def test_times(form):
    assert make_terms(0.0, not_before=form).not_before_ms == NINE_UTC * 1000


@pytest.mark.parametrize(
    ("form", "cause"),
    [
        ("2026-11-21 09:00", "needs a time zone"),
        ("20261121", "needs a time zone"),
        ("2026", "use unix seconds"),
        ("21.11.2026 09:00 UTC", "use unix seconds"),
        ("2026-11-21 09:00 PST", "'PST' is no time zone"),
        ("2026-10-25 02:30 Europe/Berlin", "skip or repeat"),
        ("2026-03-29 02:30 Europe/Berlin", "skip or repeat"),
        ("2026-11-21T10:00+02:00[Europe/Berlin]", "another offset"),
        (str(int(NINE_UTC * 1000)), "milliseconds"),
    ],
)
def test_a_time_that_is_not_clear_is_refused_with_its_cause(form, cause):
    with pytest.raises(PayloadInvalid, match=cause):
        make_terms(0.0, not_before=form)


@pytest.mark.parametrize(
    ("form", "name"),
    [
        ("Europe/Berlin", "Europe/Berlin"),
        ("europe/berlin ", "Europe/Berlin"),
        (ZoneInfo("Europe/Berlin"), "Europe/Berlin"),
        ("Etc/GMT+2", "Etc/GMT+2"),
        ("GMT+0", "GMT+0"),
        *((form, "UTC") for form in ("utc", "Z", "+00:00", UTC)),
        *((form, "UTC+05:30") for form in ("+0530", "utc+5:30", timezone(timedelta(hours=5.5), "IST"))),
        ("UTC-8", "UTC-08:00"),
    ],
    ids=repr,
)
def test_a_zone_is_stored_under_a_name_that_finds_it_again(form, name):
    agent = new_agent("pond")
    agent.cron("0 8 * * *", tz=form)(job)
    [budget] = agent.quota("model", 5, "day", zone=form).resources
    assert agent.schedules["job"].rhythm.describe() == f"0 8 * * * ({name})"
    assert budget.zone == name == str(find_zone(name))
    assert next(agent.schedules["job"].rhythm.occurrences(int(read_time_s(f"2026-11-21 {name}")))) == read_time_s(
        f"2026-11-21 08:00 {name}"
    )
    assert budget.period_ends(read_time_s(f"2026-11-21 08:00 {name}")) == read_time_s(f"2026-11-22 {name}")
