"""What a provider's answer says of its limits."""

import pytest

from actonce.core.limit_headers import COOL_S_MAX, LimitNotice, read_complaint

NOW = 1_700_000_000.0
HTTP_NOW = "Tue, 14 Nov 2023 22:13:20 GMT"


@pytest.mark.parametrize(
    ("status", "headers", "complaint"),
    [
        (200, {}, None),
        (200, {"X-RateLimit-Remaining-Requests": "3", "X-RateLimit-Reset-Requests": "20s"}, None),
        (200, {"X-RateLimit-Remaining-Requests": "0", "X-RateLimit-Reset-Requests": "6m0s"}, LimitNotice(360.0, False)),
        (200, {"x-ratelimit-remaining-tokens": "0", "x-ratelimit-reset-tokens": "20ms"}, LimitNotice(0.02, False)),
        (200, {"RateLimit": '"default";r=0;t=30'}, LimitNotice(30.0, False)),
        (200, {"RateLimit": '"default";r=7;t=30'}, None),
        (200, {"Retry-After": "30"}, None),
        (429, {}, LimitNotice(0.0, True)),
        (429, {"Retry-After": "30"}, LimitNotice(30.0, True)),
        (429, {"Retry-After": "1.5"}, LimitNotice(1.5, True)),
        (429, {"retry-after-ms": "250", "Retry-After": "1"}, LimitNotice(0.25, True)),
        (429, {"Retry-After": "Tue, 14 Nov 2023 22:13:50 GMT"}, LimitNotice(30.0, True)),
        (429, {"Retry-After": "Tue, 14 Nov 2023 22:13:10 GMT"}, LimitNotice(0.0, True)),
        (
            429,
            {"Retry-After": "Tue, 14 Nov 2023 23:00:30 GMT", "Date": "Tue, 14 Nov 2023 23:00:00 GMT"},
            LimitNotice(30, True),
        ),
        (429, {"Retry-After": "soon"}, LimitNotice(0.0, True)),
        (429, {"Retry-After": "1" * 90_000}, LimitNotice(0.0, True)),  # in no time: nothing else runs meanwhile
        (429, {"Retry-After": "-5"}, LimitNotice(0.0, True)),
        (429, {"Retry-After": "99999999"}, LimitNotice(0.0, True)),
        (429, {"Retry-After": "86400"}, LimitNotice(COOL_S_MAX, True)),
        (403, {"Retry-After": "60"}, LimitNotice(60.0, False)),
        (403, {}, None),
        (
            403,
            {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "1700000030", "Date": HTTP_NOW},
            LimitNotice(30.0, False),
        ),
        (
            429,
            {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "2023-11-14T22:15:00.000000Z", "Date": HTTP_NOW},
            LimitNotice(100.0, True),
        ),
        (503, {"Retry-After": "2"}, LimitNotice(2.0, False)),
        (503, {}, None),
        (529, {"Retry-After": "30"}, LimitNotice(30.0, False)),
        (529, {}, None),
        (200, {"x-ratelimit-remaining": "0", "x-ratelimit-reset": "1700000030"}, None),
    ],
)
def test_answers(status: int, headers: dict[str, str], complaint: LimitNotice | None) -> None:
    assert read_complaint(status, headers, NOW) == complaint
