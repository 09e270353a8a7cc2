"""A blob is pushed only on a link that has proved fast enough, and one at a time."""

import pytest

from actonce.mesh.blobs.pushes import PUSH_BYTES_MAX, Pushes


def test_a_push_is_limited_by_what_the_peer_has_requested():
    pushes = Pushes()
    assert not pushes.begin(b"a", 1, due_at=1)
    pushes.requested(2_048, 0)
    assert not pushes.begin(b"a", 20_000, due_at=1)
    pushes.requested(200_000, 0)
    assert not pushes.begin(b"a", PUSH_BYTES_MAX + 1, due_at=1)
    assert pushes.begin(b"a", PUSH_BYTES_MAX, due_at=1)
    assert not pushes.begin(b"b", 1, due_at=1)


@pytest.mark.parametrize("answered_at", [0.5, 2, None])
def test_a_late_or_missing_answer_ends_pushes_until_the_link_is_measured_again(answered_at):
    pushes = Pushes()
    pushes.requested(8_192, 0)
    assert pushes.begin(b"a", 50_000, due_at=1)
    if answered_at:
        pushes.answered(b"a", answered_at)
    assert pushes.begin(b"b", 50_000, due_at=3) is (answered_at == 0.5)
    pushes.requested(8_192, 4)
    assert pushes.begin(b"c", 50_000, due_at=5)
