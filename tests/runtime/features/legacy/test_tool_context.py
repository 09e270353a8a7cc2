"""A replay makes the changes to an agent's context that release 0.2.0 or 0.3.0 has recorded for a tool."""

from datetime import date

import pydantic

from actonce.features.legacy.tool_context import ContextChanges


class Order(pydantic.BaseModel):
    items: list[str] = []
    due: date | None = None


def load_typed(text, annotation):
    return pydantic.TypeAdapter(annotation).validate_json(text)


def tool_call(clock, **fields):
    return {"context": {"clock": clock, "fields": fields}}


def test_a_field_comes_back_with_its_type_and_a_list_changes_in_place():
    order = Order()
    items = order.items
    ContextChanges(load_typed).apply(tool_call(1, items=["plain", '["tea"]'], due=["typed", '"2026-01-02"']), order)
    assert (items, order.due) == (["tea"], date(2026, 1, 2))


def test_a_change_that_is_replayed_late_does_not_undo_a_later_one():
    state = {"coupon": "A"}
    changes = ContextChanges(load_typed)
    changes.apply(tool_call(2, total=["plain", "5"]), state)
    changes.apply(tool_call(1, total=["plain", "3"], coupon=None), state)
    assert state == {"total": 5}


def test_a_call_that_has_also_recorded_the_state_is_left_to_that_record():
    state = {}
    ContextChanges(load_typed).apply(tool_call(1, total=["plain", "3"]) | {"has_state": True}, state)
    assert state == {}
