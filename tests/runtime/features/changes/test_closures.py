"""The search for objects that are older than a run. `tests/simulation/replay` has what a handler sees of it."""

from types import SimpleNamespace

from actonce.features.changes import closures


def lookups_to_search(variable, monkeypatch):
    """Count how often an object's id is looked up, in a search of this variable that finds nothing."""
    lookups = 0

    class CountedId(int):
        def __hash__(self):
            nonlocal lookups
            lookups += 1
            return super().__hash__()

    monkeypatch.setattr(closures, "id", lambda one: CountedId(id(one)), raising=False)
    closures._find_older([[]], SimpleNamespace(handler=None, variables={"app:variable": variable}))
    return lookups


def test_a_deep_structure_costs_no_more_than_a_wide_one(monkeypatch):
    size = 300
    wide = [[] for _ in range(size)]
    deep = []
    for _ in range(size):
        deep = [deep]
    assert lookups_to_search(deep, monkeypatch) < 2 * lookups_to_search(wide, monkeypatch)
