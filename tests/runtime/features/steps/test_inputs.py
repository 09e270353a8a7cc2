"""The input of a call as bounded plain data."""

from dataclasses import dataclass, field
from functools import partial

from hypothesis import given
from hypothesis import strategies as st
from tests.marks import require

from actonce.features.steps.diagnostics import RUN_BYTES, SHORT_BYTES_MAX, Began, CallLog
from actonce.features.steps.inputs import HIDDEN, INPUT_BYTES_MAX, LEFT_OUT, arguments, capture, shrink
from actonce_crdt import pack_value

TEXTS = st.builds(lambda text, times: text * times, st.text(st.characters(), max_size=4), st.integers(1, 9_000))
VALUES = st.recursive(
    st.none() | st.integers() | st.floats() | st.binary() | TEXTS,
    lambda inner: st.lists(inner) | st.dictionaries(TEXTS | st.integers(), inner),
    max_leaves=25,
)


@given(VALUES, st.integers(64, INPUT_BYTES_MAX))
def test_any_input_fits_its_limit(value, room):
    captured = capture(lambda: [value])
    assert isinstance(captured, list)
    assert len(pack_value(captured)) <= INPUT_BYTES_MAX
    assert len(pack_value(shrink(captured, room))) <= room


def test_a_long_history_keeps_its_first_and_its_newest_messages():
    messages = [{"role": "user", "content": f"{number} " * 1_000} for number in range(1_000)]
    captured = capture(lambda: {"messages": messages, "tools": ["search"]})
    assert captured["messages"][:2] == [messages[0], LEFT_OUT]
    assert captured["messages"][-3:] == messages[-3:]
    assert captured["tools"] == ["search"]
    start, end = capture(lambda: "Be brief. " + "é" * 10**6 + " Why?").split(LEFT_OUT)
    assert (start[:9], end[-4:]) == ("Be brief.", "Why?")


def test_only_data_is_read_and_nothing_raises():
    @dataclass
    class Account:
        name: str
        pin: str = field(repr=False)

    class Client:
        def __repr__(self):
            return "the key"

    numbers = iter([1])
    value = [Account("ada", "1234"), Client(), numbers, {"Authorization": "Bearer x", "max_tokens": 5}, "\ud800"]
    expected = [{"name": "ada"}, "<Client>", "<list_iterator>", {"Authorization": HIDDEN, "max_tokens": 5}, "?"]
    assert capture(lambda: value) == expected
    assert list(numbers) == [1]
    cycle = {}
    cycle.update(dict.fromkeys(range(300), cycle))
    assert len(pack_value(capture(lambda: cycle))) <= INPUT_BYTES_MAX
    assert capture(lambda: 1 / 0) == "[unreadable: ZeroDivisionError]"


def test_a_model_keeps_its_hidden_fields_to_itself():
    pydantic = require("pydantic")

    class Login(pydantic.BaseModel):
        pin: pydantic.SecretStr
        note: str = pydantic.Field(exclude=True)

    assert capture(lambda: Login(pin="1234", note="private")) == {"pin": "<SecretStr>"}


def test_arguments_get_their_names():
    def ask(model, prompt, **options):
        pass

    assert arguments(partial(ask, "small", seed=1), ("hi",), {}) == {"model": "small", "prompt": "hi", "seed": 1}
    assert arguments(lambda prompt="hi": prompt, (), {}) == {"prompt": "hi"}
    assert arguments(max, (1, 2), {}) == {"args": (1, 2)}


def test_a_run_with_many_calls_records_less_of_each():
    notes = []
    log = CallLog(float, lambda note, name, packed: notes.append(packed))
    for number in range(100):
        log.report(number, Began("model", "", is_step=False, input="x" * 16_000 + "newest"))
    assert sum(map(len, notes)) < RUN_BYTES + 100 * SHORT_BYTES_MAX
    assert notes[-1].endswith(b"newest")
