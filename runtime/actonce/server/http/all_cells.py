"""Requests that concern every cell: commands for the whole agent, merged listings, and the search for a task."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, TypedDict

import anyio

from actonce.client.exchange import part
from actonce.client.session import RouteCall
from actonce.core.cells import Phase, slot_of
from actonce.core.errors import ActonceError, NoSuchTarget, NoSuchTask, NotSettled, WrongState, raise_if_error
from actonce.facade.queries import Queries
from actonce.model.errands import ERRAND
from actonce.server.http.call import Call
from actonce.server.http.pages import read_limit
from actonce.server.http.responses import Refused
from actonce.server.http.visit import POLL_S, Visit
from actonce.storage.hash_slots import slot_of_task

SEARCH_S = 1.5
"""How long a search waits for a cell. A client tries another replica soon after."""
SEARCH_AGAIN_S = 0.25
_CHAT_KEY = re.compile(r"[0-9a-f]{24}(-\d+)?|[0-9a-f]{16}-[0-9a-f]{12}-.+|[0-9A-Z]{26}")
"""The keys that the chat routes make. No two conversations share one."""

Here = Callable[[], Awaitable[Any]]


async def ask_all(visit: Visit, here: Here, there: RouteCall, *, limit_s: float) -> dict[str, Any]:
    """The answer or the error of each cell that has slots, by "cell NAME".

    It goes on while a cell has a later layout, which may name another cell. A command also waits out a freeze, since
    the last copy may have missed it.
    """
    answers: dict[str, Any] = {}
    epochs = [0]

    async def ask(cell: str) -> None:
        name = f"cell {cell}"
        answers[name] = NotSettled(f"{name} did not answer within {limit_s:g} s")
        try:
            if cell == visit.slots.cell:
                answers[name] = await here()
            else:
                backend = visit.cell.calls.backend(cell)
                answers[name] = await backend.call(replace(there, query={**there.query, "cell": cell}, limit_s=limit_s))
                epochs.append(backend.router.layout_version[0])
        except (NotSettled, Refused) as error:
            is_invalid = isinstance(error, Refused) and error.status != 503
            answers[name] = ActonceError(str(error)) if is_invalid else NotSettled(f"{name}: {error}")
        except ActonceError as error:
            answers[name] = error

    with anyio.move_on_after(limit_s):
        while (layout := visit.slots.layout) is not None:
            is_frozen = layout.move is not None and layout.move.phase is Phase.FROZEN
            if unasked := [cell for cell in sorted(set(layout.owners)) if f"cell {cell}" not in answers]:
                async with anyio.create_task_group() as group:
                    for cell in unasked:
                        group.start_soon(ask, cell)
            elif layout.epoch < max(epochs) or (is_frozen and there.method != "GET"):
                await anyio.sleep(POLL_S)
            else:
                return answers
    if not any(isinstance(one, ActonceError) for one in answers.values()):
        answers["a new cell"] = NotSettled("a split is under way: repeat the request")
    return answers


def spans_cells(call: Call) -> bool:
    """False if there is only this cell, or the request has named a cell or a slot."""
    slots = call.visit.slots
    return (slots.layout is not None or not slots.is_home) and "cell" not in call.query and call.visit.slot is None


async def in_all(call: Call, here: Here, **request: Any) -> dict[str, Any]:
    """As `ask_all`, but raises the first error. Other cells get the call's own request, changed by `request`."""
    if not spans_cells(call):
        return {"": await here()}
    there = replace(RouteCall(method=call.request.method, path=call.request.path, query=call.query), **request)
    answers = await ask_all(call.visit, here, there, limit_s=call.queries.submit_timeout_s())
    if there.method == "DELETE":  # a creation that failed may have reached only some cells
        answers = {name: one for name, one in answers.items() if not isinstance(one, NoSuchTarget)} or answers
    return {name: raise_if_error(answer) for name, answer in answers.items()}


async def merged_page(call: Call, here: Here, *, by: str) -> list[Any]:
    """One page from those of all cells. Both sides of a split may list a row, and its owner's counts."""
    if not spans_cells(call):
        return list(await here())
    pages = await in_all(call, here)
    layout = call.visit.slots.layout
    assert layout is not None
    rows = {}
    for name, page in pages.items():
        for row in page:
            if row[by] not in rows or name == f"cell {layout.owners[slot_of(row['conversation'] or '')]}":
                rows[row[by]] = row
    return [rows[key] for key in sorted(rows)[: read_limit(call)]]


class TaskPlace(TypedDict):
    """A task's slot, or the name of its cell if it has none; null for an unknown task.

    `unique` says that its id is not expected in another cell.
    """

    place: int | str | None
    unique: bool


def place_of(queries: Queries, task: str) -> TaskPlace:
    """As this replica knows it, from the task or its stub."""
    state = queries.task_state(task)
    if state.task is None:
        return TaskPlace(place=None, unique=False)
    slot = slot_of_task(state)
    kind, _, key = task.partition("/")
    has_our_key = kind == ERRAND or (kind in queries.chats() and _CHAT_KEY.fullmatch(key) is not None)
    unique = has_our_key or not state.conversation
    return TaskPlace(place=queries.cell().slots.cell if slot is None else slot, unique=unique)


async def enter_task(visit: Visit, task: str, slot: int | None, *, until: float = 0.0) -> None:
    """Enter the slot of a task. If none is given, look for the task in all cells, and again `until` that time.

    Raises:
        NoSuchTask, NotSettled: no cell has it, or one that may have it does not answer.
        WrongState: several have.
    """
    place = slot if slot is not None else await _search(visit, task)
    while place is None and anyio.current_time() < until:
        await anyio.sleep(SEARCH_AGAIN_S)
        place = await _search(visit, task)
    if place is None:
        raise NoSuchTask(f"no task {task!r} is known in any cell")
    if isinstance(place, str):
        visit.enter_cell(place)
        return
    visit.enter(place)
    if place_of(visit.queries, task)["place"] not in (place, None, visit.slots.cell):
        raise NoSuchTask(f"no task {task!r} is known in slot {place}")


async def _search(visit: Visit, task: str) -> int | str | None:
    own = place_of(visit.queries, task)
    if own["place"] == visit.slots.cell or (visit.slots.layout is None and visit.slots.is_home):
        return own["place"]

    async def here() -> TaskPlace:
        return own

    there = RouteCall(path=f"/cells/tasks/{part(task)}", expect=("place", "unique"))
    answers = (await ask_all(visit, here, there, limit_s=SEARCH_S)).values()
    found = [one for one in answers if isinstance(one, Mapping) and one["place"] is not None]
    places: set[int | str] = {one["place"] for one in found}
    advice = "use its handle, or add ?conversation=KIND/KEY or ?cell=NAME (--cell NAME)"
    if len(places) > 1:
        raise WrongState(f"several cells have a task {task!r}: {advice}")
    error = next((one for one in answers if isinstance(one, ActonceError)), None)
    if error is not None and not any(one["unique"] for one in found):
        raise NotSettled(f"cannot tell which cell has the task {task!r} ({error}): {advice}")
    return next(iter(places), None)
