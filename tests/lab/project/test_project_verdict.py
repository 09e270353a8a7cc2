"""The verdict of the project's trial finds each fault that it is there for."""

import pytest
from tests.lab.project.verdict import Frame, Request, final_faults, longest_pause

BUY, REMIND, STOP = Request(1, "buy", "click"), Request(2, "remind", "model"), Request(3, "stop", "model")
REMINDER = ["reminder", f"Reminder: {REMIND.message}"]
ROWS = [
    ["user", BUY.message],
    ["assistant", "One tea is ordered. Done."],
    ["user", REMIND.message],
    ["assistant", "The reminder is set. Done."],
    ["user", STOP.message],
    REMINDER,
    ["assistant", "Stopped"],
]


def faults(rows=ROWS, ordered=("tea",), error=""):
    return final_faults(Frame(rows, error=error), [BUY, REMIND, STOP], list(ordered))


def test_a_chat_that_agrees_with_the_shop_has_no_fault():
    assert faults() == []


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        ({"ordered": []}, "the shop holds []"),
        ({"ordered": ["tea", "tea"]}, "the shop holds ['tea', 'tea']"),
        ({"rows": [ROWS[0], ["assistant", "nothing was bought"], *ROWS[2:]]}, "the chat confirms []"),
        ({"rows": [*ROWS[:2], *ROWS[1:]]}, "its answer is doubled"),
        ({"rows": [*ROWS, REMINDER]}, "the reminder is doubled"),
        ({"rows": [row for row in ROWS if row != REMINDER]}, "the reminder is lost"),
        ({"rows": [*ROWS, ["reminder", f"Reminder: {STOP.message}"]]}, "the reminder came after Stop"),
        ({"rows": [*ROWS[2:], *ROWS[:2]]}, "messages in their order"),
        ({"error": "the server answered 500"}, "showed an error"),
    ],
)
def test_each_fault_of_a_chat_is_named(change, fault):
    assert fault in "\n".join(faults(**change))


def test_a_pause_counts_from_the_fault_and_leaves_out_the_wait_for_a_click():
    def frame(at, text, **state):
        return Frame([ROWS[0], ["assistant", text]], at=at, **state)

    frames = [
        frame(0, "", is_busy=True),
        frame(12, "Buy?", is_asking=True),
        frame(30, "Approved", is_busy=True),
        frame(31, "Approved", is_busy=True, is_unavailable=True),
        frame(33, "Approved. Done."),
    ]
    assert [longest_pause(frames, BUY, since) for since in (1, 10, 32)] == [11, 3, 1]
