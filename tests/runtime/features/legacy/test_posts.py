"""A Markdown text that release 0.3.0 or 0.4.0 has begun to send keeps its parts."""

from functools import partial

import pytest

from actonce.channels.markdown import TELEGRAM, markdown_parts
from actonce.channels.markdown.syntax import CommonMarkParser, VerbatimParser
from actonce.features.legacy.posts import BegunPosts, parts_as_begun
from actonce_crdt import pack_value

TEXT = "call __init__\n\n1. a\n2. b\n2. c"
PRESENT = "call __init__\n\n1. a\n2. b\n2. c"
COMMON_MARK = "call <b>init</b>\n\n1. a\n2. b\n3. c"
VERBATIM = "call __init__\n\n1. a\n2. b\n3. c"


def bodies(text):
    return (pack_value({"text": text}),)


@pytest.mark.parametrize(
    ("begun", "expected"),
    [
        (BegunPosts(), PRESENT),
        (BegunPosts(common_mark=bodies(COMMON_MARK)), COMMON_MARK),
        (BegunPosts(verbatim=bodies(VERBATIM)), VERBATIM),
        (BegunPosts(common_mark=bodies("another text"), verbatim=bodies("a third")), PRESENT),
    ],
)
def test_only_a_text_that_was_begun_keeps_the_rules_of_its_release(begun, expected):
    split = partial(markdown_parts, TEXT, TELEGRAM, limit=100)
    parts = parts_as_begun(
        begun,
        split(),
        common_mark=partial(split, parser=CommonMarkParser),
        verbatim=partial(split, parser=VerbatimParser),
    )
    assert parts == [expected]
