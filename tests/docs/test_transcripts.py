"""Each program of the guides that has a transcript does exactly what that says."""

from dataclasses import replace

import pytest
from tests.docs.pages import DOCS, PROGRAMS
from tests.docs.transcripts import examples, run

EXAMPLES = [example for page in [*sorted(DOCS.rglob("*.md")), PROGRAMS] for example in examples(page)]


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda example: example.name)
def test_the_transcript_is_what_happens(example, tmp_path):
    assert run(example, tmp_path) == example.transcript


def test_a_program_that_does_something_else_is_noticed(tmp_path):
    example = examples(PROGRAMS)[0]
    without_step = example.program.replace('ctx.step("price", get_price, item)', "get_price(item)")
    assert run(replace(example, program=without_step), tmp_path).count("get_price runs") == 2
    assert example.transcript.count("get_price runs") == 1
