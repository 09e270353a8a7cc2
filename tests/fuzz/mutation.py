"""Mutations of valid inputs. Each takes a generator, an input, and another input to splice from.

Changed bytes mostly fail at a parser's first check. So most mutations decode the input, change one node, and encode it
again, which reaches the code behind the syntax.
"""

import json
from contextlib import suppress

import msgpack
from tests.crdt.fuzz import mutate as mutate_raw

NUMBERS = (
    *(0, 1, -1, 2, 127, 128, 255, 256, 65_535, 65_536, 2**31 - 1, 2**31, 2**32, 2**50, 2**53 - 1, 2**53),
    *(2**63 - 1, 2**63, 2**64 - 1, -(2**63), 0.5, -0.0, 1e18, 1e308, -1e308, float("inf"), float("nan")),
)
TEXTS = (
    *("", " ", "a", "/", "..", "a/b", "%", "%00", "%ff", "\0", "\r\n", "\x1b[2J", '"', "\\", ",", ";", "=", ":", "&"),
    *("é", "ß", "İ", "²", "٣", "😀", "\u2028", "\ud800", "-1", "0", "1e999", "nan", "inf", "9" * 20, "9" * 5_000),
    *("1h30m", "P1W", "PT1.5S", "0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59", "2030-01-01 09:00 Etc"),
    *("Mon, 01 Jan 0001 00:00:00 +2359", "Fri, 31 Dec 9999 23:59:59 -2359", "x" * 65, "x" * 513, "1." * 4_000),
)
OTHERS = (None, True, False, b"", b"\xc1", b"\xff" * 16, [], {}, [[]], [None], {"": None}, 10**400)
BOMBS = (
    *(b"[" * 5_000, b'{"a":' * 2_000, b"[" * 900 + b"]" * 900, b"\x91" * 5_000, b"\x91" * 400 + b"\x00"),
    *(b"\xdd\xff\xff\xff\xff", b"\xdf\xff\xff\xff\xff", b"\xc6\xff\xff\xff\xff", b"\xff" * 12, b"\xd4\x01\x00"),
)
"""Deep nesting, and lengths far beyond the data."""


def mutate_bytes(random, data, other):
    """Flip, cut, repeat and splice bytes."""
    if random.random() < 0.04:
        at = random.randrange(len(data) + 1)
        return data[:at] + random.choice(BOMBS) + data[at + random.choice((0, 1, len(data))) :]
    return mutate_raw(random, data, other or b"\0")


def mutate_text(random, text, other):
    """Replace a text, or a part of it."""
    odd = random.choice(TEXTS) if random.random() < 0.8 else other
    if random.random() < 0.4:
        return odd
    at = random.randrange(len(text) + 1)
    return text[:at] + odd + text[at + random.choice((0, 0, 1, 4, len(text))) :]


def mutate_value(random, value, other):
    """Change one node of a tree of lists and dicts. Bytes that hold msgpack count as a subtree."""
    if isinstance(value, list | dict) and value and random.random() < 0.97:
        return _mutate_container(random, value, other)
    if random.random() < 0.3:
        return random.choice(random.choice((NUMBERS, TEXTS, OTHERS)))
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float):
        return random.choice((value + 1, value - 1, value * 2, random.choice(NUMBERS), random.choice(NUMBERS)))
    if isinstance(value, str):
        return mutate_text(random, value, other if isinstance(other, str) else value)
    if isinstance(value, bytes):
        return mutate_msgpack(random, value, other if isinstance(other, bytes) else value)
    return random.choice((other, [value], random.choice(TEXTS), random.choice(NUMBERS)))


def _mutate_container(random, value, other):
    changed = value.copy()
    key = random.choice(list(value)) if isinstance(value, dict) else random.randrange(len(value))
    donors = list(other.values()) if isinstance(other, dict) else other if isinstance(other, list) else []
    donor = random.choice(donors) if donors else other
    draw = random.random()
    if draw < 0.06:
        del changed[key]
    elif draw < 0.12 and isinstance(value, dict):
        changed[random.choice(TEXTS)] = value[key]
    elif draw < 0.12:
        changed[key:key] = [value[key]] * random.choice((1, 1, 70))
    elif draw < 0.18:
        changed[key] = donor
    else:
        changed[key] = mutate_value(random, value[key], donor)
    return changed


def _structured(load, dump):
    def mutate(random, data, other):
        if random.random() < 0.25:
            return mutate_bytes(random, data, other)
        try:
            value = load(data)
            return dump(mutate_value(random, value, load(other) if random.random() < 0.2 else value))
        except ValueError, TypeError, OverflowError, RecursionError:  # not in this format, or no longer
            return mutate_bytes(random, data, other)

    return mutate


mutate_json = _structured(json.loads, lambda value: json.dumps(value).encode())
mutate_msgpack = _structured(
    lambda data: msgpack.unpackb(data, strict_map_key=False),
    lambda value: msgpack.packb(value, unicode_errors="surrogatepass"),
)


def mutate_header(random, text, other):
    """As `mutate_text`, within what an HTTP parser passes on: Latin-1 on one line."""
    raw = mutate_text(random, text, other).encode("utf-8", "replace")[:8_000]
    return raw.translate(None, b"\0\r\n").strip().decode("latin-1")


def mutate_headers(random, headers, other):
    """Change, drop or add one header."""
    both = {**other, **headers}
    if not both:
        return headers
    name = random.choice(list(headers if headers and random.random() < 0.8 else both))
    if random.random() < 0.1:
        return {key: value for key, value in headers.items() if key != name}
    return {**headers, name: mutate_header(random, both[name], random.choice(list(both.values())))}


def one_of_each(*mutations):
    """For a tuple: change one of its fields, each in its own way. A field whose mutation is None stays."""
    fields = [index for index, mutation in enumerate(mutations) if mutation is not None]

    def mutate(random, value, other):
        at = random.choice(fields)
        return (*value[:at], mutations[at](random, value[at], other[at]), *value[at + 1 :])

    return mutate


def sequence_of(mutation):
    """For a list of messages: change one, or drop, repeat or borrow one."""

    def mutate(random, items, other):
        if not items:
            return other
        at = random.randrange(len(items))
        borrowed = random.choice(other)
        if random.random() < 0.15:
            return [*items[:at], *random.choice(([], [items[at]] * 2, [borrowed])), *items[at + 1 :]]
        return [*items[:at], mutation(random, items[at], borrowed), *items[at + 1 :]]

    return mutate


def until_valid(mutation, parse, error):
    """Prefer mutations that `parse` accepts, for a slow target that is about what comes after the parser."""

    def mutate(random, data, other):
        for _ in range(10):
            changed = mutation(random, data, other)
            with suppress(error):
                parse(changed)
                break
        return changed

    return mutate


def mutate_status(random, status, other):
    """An HTTP status."""
    return random.choice((other, 200, 202, 204, 302, 400, 401, 403, 404, 409, 413, 415, 429, 500, 502, 503, 599))


def mutate_response(random, response, other):
    """For (status, headers, body), where the body is JSON or msgpack."""
    status, headers, body = response
    draw = random.random()
    if draw < 0.1:
        return mutate_status(random, status, other[0]), headers, body
    if draw < 0.3:
        return status, mutate_headers(random, headers, other[1]), body
    return status, headers, mutate_body(random, body, other[2])


def mutate_body(random, body, other):
    """For a body in JSON, msgpack or neither."""
    return (mutate_json if body[:1] in (b"{", b"[") else mutate_msgpack)(random, body, other)
