"""Routes that select tasks by filters in all cells, and retry, drop or cancel the selected ones.

The same routes select the in-doubt or skipped effects of one name, and give them all one answer.

A caller first reads the whole selection, and then posts its refs in batches. So a replica keeps no state for it, a task
that arrives or fails later is never included, and any batch can be repeated at any replica.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, TypedDict

from msgspec import Meta, Struct, structs

from actonce.client.session import RouteCall
from actonce.core.auth.tokens import Scope
from actonce.core.errors import NoSuchTarget, NotSettled, PayloadInvalid
from actonce.core.filters import ANSWERS, BATCH_MAX, DONE, Filters, error_group, lacks_unit
from actonce.core.sink import SINK_PREFIX
from actonce.core.slices import one_slice
from actonce.facade.bulk import BulkAction, Ref
from actonce.facade.bulk_answers import BulkAnswer
from actonce.facade.status.selection import Cursor, Selection
from actonce.facade.status.states import DEAD, OPEN_STATES, TASK_STATES
from actonce.facade.status.steps import STEPS_PER_TURN, paced, slices
from actonce.facade.status.turn_share import give_way
from actonce.rows import BulkRow, Selected
from actonce.server.http.all_cells import in_all
from actonce.server.http.bodies import one_of
from actonce.server.http.call import Call
from actonce.server.http.pages import CURSOR, TASK_FILTERS, filters, read_limit, read_selection
from actonce.server.http.places import by_filter, by_handler
from actonce.server.http.route import Answer, Exempt, Parameter, Route
from actonce_transports import HttpResponse

STATES = {"tasks": TASK_STATES, "dead": DEAD, "retry": DEAD, "drop": DEAD, "cancel": OPEN_STATES}
"""The states from which each selection is made."""
OF_EFFECTS = ("doubts", "skipped")
"""The selections whose rows are effects."""
EFFECT_PARAMETERS = ("effect", "sink", "limit", "cursor", "cell")
OTHER_PARAMETERS = ("waiting_for", "all", "limit", "cursor", "cell", "slot")
GROUPED_MAX = 2_000
"""The dead letters in one page of groups."""


class SelectedPage(TypedDict):
    """Pass `next` as the cursor until it is null: a page may be empty. `damaged` counts omitted archive rows."""

    rows: list[Selected]
    next: str | None
    damaged: int


@Route(
    "GET /select/{purpose}",
    scope=Scope.READ,
    place=lambda call, purpose: by_filter(call),
    answer={200: Answer("One page, newest first.", SelectedPage)},
    parameters=(
        *filters(TASK_STATES)[:-1],
        *TASK_FILTERS,
        replace(CURSOR, description="The `next` of the previous page."),
        Parameter("all", "Needed to retry, drop or cancel without a filter.", Annotated[str, one_of("true")]),
        Parameter("effect", "For doubts and skipped: only the calls of `ctx.effect` with this name."),
        Parameter("sink", "For doubts and skipped: only the posts to this sink."),
    ),
)
async def select_tasks(call: Call, purpose: Annotated[str, one_of(*STATES, *OF_EFFECTS)]) -> HttpResponse:
    """List the tasks or dead letters of all cells, those to retry, drop or cancel, or the effects to answer."""
    if purpose in OF_EFFECTS:
        return await call.report(await _page_of_effects(call, purpose))
    if purpose not in STATES:
        raise PayloadInvalid(f"{purpose[:40]!r}: use one of {', '.join([*STATES, *OF_EFFECTS])}")
    selection = _read_strictly(call, STATES[purpose], acts=purpose in DONE)
    if purpose in DONE and not selection.is_filtered and "all" not in call.query:
        raise PayloadInvalid(f"this would {purpose} every task: give a filter, or ask for all")
    return await call.report(await _page_of_tasks(call, purpose, selection))


def _read_strictly(call: Call, states: Sequence[str], *, acts: bool = False) -> Selection:
    """Refuse all that a listing would ignore, since that would select more than the caller meant."""
    known = (*Filters.__annotations__, *OTHER_PARAMETERS)
    for name, value in call.query.items():
        if name not in known or (name == "waiting_for" and states == DEAD):
            raise PayloadInvalid(f"{name[:40]!r} is no filter: use {', '.join(Filters.__annotations__)}")
        if not value.strip():
            raise PayloadInvalid(f"{name} is empty: give a value, or leave it out")
        if name in ("since", "until") and lacks_unit(value):
            raise PayloadInvalid(f"{name}={value} is a time before 1974: write an age such as 2h, or an ISO 8601 time")
    if call.query.get("all", "true") != "true":
        raise PayloadInvalid("all must be true, or left out")
    _check_cell(call)
    return read_selection(call, states, acts=acts)


def _check_cell(call: Call) -> None:
    if "cell" in call.query and not call.visit.slots.cell:
        raise NoSuchTarget("this mesh has not been split into cells: leave the cell out")


def _read_sink(call: Call) -> str | None:
    """Return the stored name of the selected sink or effect, or None for all. It is as strict as `_read_strictly`."""
    for name, value in call.query.items():
        if name not in EFFECT_PARAMETERS:
            raise PayloadInvalid(f"{name[:40]!r} is no filter of side effects: use effect or sink")
        if not value.strip():
            raise PayloadInvalid(f"{name} is empty: give a value, or leave it out")
    if "effect" in call.query and "sink" in call.query:
        raise PayloadInvalid("give effect or sink, not both")
    _check_cell(call)
    return SINK_PREFIX + call.query["effect"] if "effect" in call.query else call.query.get("sink")


async def _page_of_tasks(call: Call, purpose: str, selection: Selection) -> SelectedPage:
    return await _page(call, purpose, selection, partial(_tasks_here, call, purpose, selection))


async def _page_of_effects(call: Call, purpose: str) -> SelectedPage:
    sink = _read_sink(call)
    cursor = Cursor.decode(call.query["cursor"]) if "cursor" in call.query else None
    selection = Selection(limit=read_limit(call), cursor=cursor)
    here = partial(_effects_here, call, selection, sink=sink, skipped=purpose == "skipped")
    return await _page(call, purpose, selection, here)


async def _page(
    call: Call, purpose: str, selection: Selection, here: Callable[[], Awaitable[SelectedPage]]
) -> SelectedPage:
    """One page from those of all cells. It ends where the shortest of them does."""
    query = {**call.query, "limit": str(selection.limit)}
    answers = await in_all(call, here, path=f"/select/{purpose}", query=query)
    pages = list(answers.values())
    if len(pages) == 1:
        only: SelectedPage = pages[0]
        return only
    end = max((Cursor.decode(page["next"]) for page in pages if page["next"]), default=None)
    rows: dict[Cursor, Any] = {}
    for page in pages:
        for some in slices(page["rows"]):
            for row in some:  # both sides of a split may list a task, and its owner's row counts
                place = Cursor.decode(row["cursor"])
                is_owned = _cell_of(call, Ref.decode(row["ref"])) == row["cell"]
                if (end is None or place >= end) and (is_owned or place not in rows):
                    rows[place] = row
            await give_way()
    places = sorted(rows, reverse=True)[: selection.limit]
    if len(places) < len(rows):
        end = places[-1]
    damaged = sum(page["damaged"] for page in pages)
    return SelectedPage(rows=[rows[place] for place in places], next=end.encode() if end else None, damaged=damaged)


async def _tasks_here(call: Call, purpose: str, selection: Selection) -> SelectedPage:
    page = await paced(call.queries.select(selection, STATES[purpose]))
    cell = call.visit.slots.cell
    rows: list[Any] = []
    for some in slices(page.rows):
        for row, state in some:
            assert state.task is not None
            cursor = Cursor(state.task.stamp, state.task.key)
            place = Selected(kind=state.task.kind, ref=Ref.of(state, cell).encode(), cursor=cursor.encode())
            if row["state"] != "moved" or selection.state is not None:
                rows.append({**({"cell": cell} if cell else {}), **row, **place})
        await give_way()
    following = page.next.encode() if page.next else None
    return SelectedPage(rows=rows, next=following, damaged=call.queries.archive()["damaged"])


async def _effects_here(call: Call, selection: Selection, *, sink: str | None, skipped: bool) -> SelectedPage:
    page = await paced(call.queries.select_effects(selection, sink=sink, skipped=skipped))
    cell = call.visit.slots.cell
    rows: list[Any] = []
    for some in slices(page.rows):
        for row, effect, state in some:
            assert state.task is not None
            assert effect.intent is not None
            cursor = Cursor(state.task.stamp, state.task.key, effect.intent.stamp, effect.intent.key)
            ref = Ref.of_effect(effect, state, cell)
            place = Selected(kind=state.task.kind, ref=ref.encode(), cursor=cursor.encode())
            rows.append({**({"cell": cell} if cell else {}), **row, **place})
        await give_way()
    following = page.next.encode() if page.next else None
    return SelectedPage(rows=rows, next=following, damaged=call.queries.archive()["damaged"])


def _cell_of(call: Call, ref: Ref) -> str:
    layout = call.visit.slots.layout
    if layout is None:
        return call.visit.slots.cell
    if ref.slot is not None:
        return layout.owners[ref.slot]
    return ref.cell if ref.cell in layout.cells else call.visit.slots.cell


class ErrorGroup(TypedDict):
    """Dead letters whose errors differ only in numbers and ids. `error_group` selects them as a filter."""

    error_group: str
    count: int
    example: str
    kinds: list[str]
    last_ended: str


class ErrorGroups(TypedDict):
    """The groups of up to 2,000 dead letters. Pass `next` as the cursor until it is null, and add up the counts."""

    groups: list[ErrorGroup]
    next: str | None


@Route(
    "GET /dead/groups",
    scope=Scope.READ,
    place=by_filter,
    answer="One page, the largest group first.",
    parameters=(*filters(DEAD)[:-2], *TASK_FILTERS, replace(CURSOR, description="The `next` of the previous page.")),
)
async def group_dead_letters(call: Call) -> ErrorGroups:
    """Count the dead letters of all cells by their error."""
    page = await _page_of_tasks(call, "dead", replace(_read_strictly(call, DEAD), limit=GROUPED_MAX))
    rows: list[Any] = page["rows"]
    groups: dict[str, ErrorGroup] = {}
    for some in slices(rows, STEPS_PER_TURN):
        for row in some:
            error = row["error"] if isinstance(row["error"], str) else ""
            name = error_group(error)
            group = groups.setdefault(
                name, ErrorGroup(error_group=name, count=0, example=error, kinds=[], last_ended="")
            )
            group["count"] += 1
            group["kinds"] = sorted({*group["kinds"], row["kind"]})
            group["last_ended"] = max(group["last_ended"], row["ended"])
        await give_way()
    return ErrorGroups(groups=sorted(groups.values(), key=lambda group: -group["count"]), next=page["next"])


class Batch(Struct, forbid_unknown_fields=True):
    """The refs of selected tasks or effects, sorted as text so that the oldest comes first.

    `skip_continued` has a retry skip a turn whose chat has gone on. `accept_differences`, `same` and `unrelated` also
    apply to a retry, as in `POST /rewind/TASK`. A task need not have the side effects that they name.
    """

    refs: Annotated[list[str], Meta(max_length=BATCH_MAX)]
    dry_run: bool = False
    skip_continued: bool = False
    accept_differences: bool = False
    same: list[str] = []
    unrelated: list[str] = []


@Route(
    "POST /bulk/{action}",
    scope=Scope.ADMIN,
    guard=Exempt.BATCH,
    place=by_handler,
    repeatable=True,
    answer="What was done to each task or effect, or what a dry run would do.",
)
async def apply_to_tasks(call: Call, action: Annotated[str, one_of(*DONE, *ANSWERS)], body: Batch) -> list[BulkRow]:
    """Retry, drop or cancel selected tasks, or answer posted, resend or skip about selected effects."""
    if action not in (*DONE, *ANSWERS):
        raise PayloadInvalid(f"{action[:40]!r}: use one of {', '.join([*DONE, *ANSWERS])}")
    if call.query.keys() - {"cell"}:
        raise PayloadInvalid(
            "this route takes no parameters: filters go to GET /select/ACTION, and options in the body"
        )
    _check_cell(call)
    here = call.visit.slots.cell
    by_cell: dict[str, list[str]] = {}
    for text in dict.fromkeys(body.refs):
        cell = _cell_of(call, _read_ref(text, action))
        by_cell.setdefault(here if "cell" in call.query else cell, []).append(text)
    rows: dict[str, BulkRow] = {}
    for cell, refs in by_cell.items():
        part = structs.replace(body, refs=refs)
        if cell == here:
            answers = await _apply_here(call, action, part)
        else:
            there = RouteCall(method="POST", path=call.request.path, query={"cell": cell}, fields=structs.asdict(part))
            answers = await call.visit.cell.calls.backend(cell).call(there)
        rows |= zip(refs, answers, strict=True)
    return [rows[text] for text in body.refs]


def _read_ref(text: str, action: str) -> Ref:
    ref = Ref.decode(text)
    is_of_effect = ref.round is not None
    if is_of_effect != (action in ANSWERS):
        selection = "doubts" if action in ANSWERS else action
        raise PayloadInvalid(f"{text[:80]!r} is no ref for {action}: use those of GET /select/{selection}")
    return ref


def _bulk(call: Call, action: str, batch: Batch) -> BulkAction | BulkAnswer:
    if action in ANSWERS:
        return BulkAnswer(queries=call.queries, commands=call.commands, answer=action, dry_run=batch.dry_run)
    return BulkAction(
        queries=call.queries,
        commands=call.commands,
        action=action,
        dry_run=batch.dry_run,
        skip_continued=batch.skip_continued,
        accept_differences=batch.accept_differences,
        same=batch.same,
        unrelated=batch.unrelated,
    )


async def _apply_here(call: Call, action: str, batch: Batch) -> list[BulkRow]:
    refs = [Ref.decode(text) for text in batch.refs]
    bulk = _bulk(call, action, batch)
    rows: list[BulkRow] = []
    await call.command(call.commands.when_caught_up)
    async with AsyncExitStack() as guards:
        for guard in sorted({call.queries.guard_of(ref.subject.partition("/")[0]) for ref in refs}):
            await guards.enter_async_context(call.confirming(guard, asks_first=not call.queries.is_acting()))
        while some := refs[len(rows) : len(rows) + STEPS_PER_TURN]:
            _check_served(call, some)
            rows += map(bulk.apply, one_slice(call.queries.now, some))
            await give_way()
        await call.command(call.commands.when_stored)
        await call.command(bulk.when_decided)
    _check_served(call, refs)  # the last copy of a split may have missed the commands
    return [bulk.final(row) for row in rows]


def _check_served(call: Call, refs: Sequence[Ref]) -> None:
    if any(ref.slot is not None and ref.slot not in call.visit.slots.served for ref in refs):
        raise NotSettled("some of the tasks are being moved to another cell: repeat the command")
