"""Each dialect of Markdown with its reader, and random text to put through them."""

import pytest
from tests.runtime.channels.markup_readers import read_discord, read_matrix, read_slack, read_telegram

from actonce.channels.markdown import DISCORD, MATRIX, SLACK, TELEGRAM, markdown_parts

READERS = {TELEGRAM: read_telegram, SLACK: read_slack, DISCORD: read_discord, MATRIX: read_matrix}
each_dialect = pytest.mark.parametrize("dialect", READERS, ids=lambda dialect: type(dialect).__name__)
NOISE = [
    *"*_~`[]()<>|\\&#!\"' \n\t😀",
    *["**", "~~", "```", "\n\n", "\n```\n", "\n> ", "\n- ", "\n  - ", "\n1. ", "\n# ", "\n    ", "\n---\n", "&lt;"],
    *["<b>", "<!channel>", "<@123>", "@everyone", "](https://a.example/x_(y))", "](javascript:x)", "![", "a_b"],
    *[" https://a.example/~b_c ", "\n\na|b\n-|-\n", "<https://a.example>", "[a b](mailto:c@d.example)"],
]


def noise(generator, length):
    """Broken Markdown around letters that each occur once."""
    return "".join(generator.choice([generator.choice(NOISE), chr(0x4E00 + index)]) for index in range(length))


def shown_parts(text, dialect, limit):
    parts = markdown_parts(text, dialect, limit=limit)
    shown = [READERS[dialect](part) for part in parts]
    for part, one in zip(parts, shown, strict=True):
        counted = one.text if dialect is TELEGRAM else part
        assert len(counted.encode("utf-16-le")) // 2 <= dialect.size(part) <= limit
        assert one.text.strip(), part
    return shown
