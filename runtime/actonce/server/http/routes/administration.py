"""Routes that control the mesh: control commands, the roster, retirement, the mesh version and quotas."""

from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from typing import Annotated, Any, NotRequired, TypedDict

from msgspec import Struct, structs, to_builtins

from actonce.client.session import RouteCall
from actonce.core.auth.tokens import Scope
from actonce.core.control_commands import Ordered
from actonce.core.durations import read_seconds
from actonce.core.errors import ActonceError, NoSuchTarget, NotSettled, PayloadInvalid
from actonce.core.http_protocol import CONFIRM_S, CONFIRM_S_MAX
from actonce.engine.retirement import DeathUnproved, Retired
from actonce.facade.status.control import unconfirmed, undone
from actonce.facade.status.results import ControlResult, ControlRow, RosterStatus, UpgradeStatus
from actonce.facade.status.steps import paced
from actonce.server.http.all_cells import ask_all, spans_cells
from actonce.server.http.bodies import Duration, one_of, shown_as
from actonce.server.http.call import Call
from actonce.server.http.places import by_handler, this_cell
from actonce.server.http.responses import Error, Refused, json_response
from actonce.server.http.route import Answer, Exempt, Route
from actonce.tasks.control_state import Target
from actonce_crdt import Switch
from actonce_crdt.fields import MODES
from actonce_transports import HttpResponse

ROSTER_WAIT_S = 10.0
CELL_LAG_S = 2.0
"""Beyond the time limit of a command, for another cell to say who has not confirmed it."""


@Route("GET /control", scope=Scope.READ, place=this_cell, answer="The commands.")
async def list_controls(call: Call) -> list[ControlRow]:
    """List the control commands in force."""
    return call.queries.controls()


class Control(Struct, forbid_unknown_fields=True):
    """A control command, for all tasks, one `kind` or one `replica`. `timeout_s` is at most a minute."""

    mode: Annotated[str, one_of(*MODES)]
    kind: str | None = None
    replica: str | None = None
    reason: Annotated[Any, shown_as(str)] = ""
    timeout_s: Duration = CONFIRM_S


class Unconfirmed(ControlResult, Error):
    """A halt that some replicas did not confirm."""


@Route(
    "POST /control",
    scope=Scope.ADMIN,
    guard=Exempt.OUTAGE,
    place=by_handler,
    answer={
        200: Answer("The command is in force.", ControlResult),
        504: Answer("The halt is in force, but some replicas have not confirmed it.", Unconfirmed),
    },
)
async def control(call: Call, body: Control) -> HttpResponse:
    """Pause, drain, stop, halt or resume."""
    limit_s = body.timeout_s if call.is_local else read_seconds(body.timeout_s)
    if limit_s is None or (limit_s > CONFIRM_S_MAX and not call.is_local):  # a wait occupies a connection
        raise PayloadInvalid(f'the body is {{"mode": ..., "timeout_s": 0 to {CONFIRM_S_MAX:g} or absent}}')
    control_in = _control_all_cells if spans_cells(call) else _control_here
    return json_response(*await control_in(call, body, limit_s))


async def _control_all_cells(call: Call, body: Control, limit_s: float) -> tuple[int, dict[str, Any]]:
    async def here() -> dict[str, Any]:
        return (await _control_here(call, body, limit_s))[1]

    wait_s = min(limit_s, CONFIRM_S_MAX)
    there = RouteCall(
        method="POST",
        path="/control",
        query=call.query,
        fields=structs.asdict(body) | {"timeout_s": wait_s},
        allowed=(504,),
        wait_s=wait_s,
        repeatable=False,
    )
    answers = await ask_all(call.visit, here, there, limit_s=limit_s + CELL_LAG_S)
    results = [one for one in answers.values() if isinstance(one, dict)]
    errors = {name: one for name, one in answers.items() if isinstance(one, ActonceError)}
    if not results:
        raise min(errors.values(), key=lambda error: isinstance(error, NoSuchTarget))
    if body.replica is not None:  # which only its own cell knows
        errors = {}
    facts: dict[str, Any] = results[0] | {
        **{key: sorted({one for cell in results for one in cell[key]}) for key in ("confirmed", "beyond", "also")},
        "missing": {name: why for cell in results for name, why in cell["missing"].items()},
        "open": sum(cell["open"] for cell in results),
    }
    facts["missing"] |= {name: str(error) for name, error in errors.items()}
    if errors:
        why = f"may not be in force in {', '.join(errors)}: repeat it ({'; '.join(map(str, errors.values()))})"
        if body.mode != "halt":
            raise NotSettled(f"the command {why}")
        return 504, facts | {"error": f"the emergency stop {why}"}
    reasons = [cell["error"] for cell in results if "error" in cell]
    return (504, facts | {"error": " ".join(reasons)}) if reasons else (200, facts)


async def _control_here(call: Call, body: Control, limit_s: float) -> tuple[int, dict[str, Any]]:
    target = Target(body.kind, body.replica)
    given: list[Switch] = []

    def issue(reply: Callable[[Ordered], None]) -> None:
        given.append(call.commands.control(reply, target=target, mode=body.mode, reason=body.reason))

    try:
        confirmation: Ordered = await call.command(issue, limit_s=limit_s)
    except Refused:  # the time is up
        if body.mode != "halt":
            raise
        progress = call.queries.control_progress(given[0], target)
        facts = await paced(call.queries.control_result(progress))
        return 504, {"error": str(unconfirmed(progress, limit_s)), **facts}
    facts = await paced(call.queries.control_result(confirmation))
    if confirmation.missing:  # the halt was ended before all had confirmed it
        return 409, {"error": str(undone(confirmation)), **facts}
    if "switch" in call.query:  # internal to the Python API, which returns the entry
        return 200, {**facts, "switch": to_builtins(confirmation.switch)}
    return 200, {**facts}


@Route("GET /roster", scope=Scope.READ, place=this_cell, answer="The roster.")
async def get_roster(call: Call) -> RosterStatus:
    """Get the replicas that vote."""
    return call.queries.roster()


class RosterChange(TypedDict, total=False):
    """One of: a replica to add, one to remove, or the `lost` voters to give up when there is no majority."""

    add: Annotated[Any, shown_as(str)]
    remove: Annotated[Any, shown_as(str)]
    recover: Annotated[Any, shown_as(list[str])]


@Route(
    "POST /roster",
    scope=Scope.ADMIN,
    guard=Exempt.OUTAGE,
    place=this_cell,
    answer="The new roster.",
    timed_out="not decided",
    on_timeout="it may still be; check with `actonce roster`",
)
async def change_roster(call: Call, body: RosterChange) -> RosterStatus:
    """Add or remove a voter, or recover from a lost majority."""
    match body:
        case {"add": str(name)}:
            change: Callable[..., None] = partial(call.commands.add_voter, name)
        case {"remove": str(name)}:
            change = partial(call.commands.remove_voter, name)
        case {"recover": list(lost)} if all(isinstance(name, str) for name in lost):
            change = partial(call.commands.recover_roster, lost)
        case _:
            raise PayloadInvalid('the body is {"add": name}, {"remove": name} or {"recover": [lost voter, ...]}')
    if (refusal := await call.command(change, limit_s=ROSTER_WAIT_S)) is not None:
        raise Refused(409, refusal)
    return call.queries.roster()


class Retirement(Struct):
    """A replica that is gone for good. `stopped` confirms that, where the mesh has no proof of its death.
    `lose_data` gives up data of which it may hold the last copy."""

    name: str
    stopped: bool = False
    lose_data: bool = False


class RetirementRefused(Error):
    """With `needs_confirmation`, it would be accepted with `stopped`."""

    needs_confirmation: NotRequired[bool]


@Route(
    "POST /retire",
    scope=Scope.ADMIN,
    guard=Exempt.OUTAGE,
    place=this_cell,
    answer={200: Answer("It is retired.", Retired), 409: Answer("Refused.", RetirementRefused)},
    timed_out="not completed",
    on_timeout="check `actonce status`, and send it again",
)
async def retire(call: Call, body: Retirement) -> HttpResponse:
    """Take the vote and the permits of a replica that is gone."""
    send = partial(call.commands.retire_replica, body.name, stopped=body.stopped, lose_data=body.lose_data)
    try:
        return json_response(200, asdict(await call.command(send)))
    except DeathUnproved as error:
        return json_response(409, RetirementRefused(error=str(error), needs_confirmation=True))


@Route("GET /upgrade", scope=Scope.READ, place=this_cell, answer="The mesh version.")
async def get_upgrade(call: Call) -> UpgradeStatus:
    """Get the mesh version and who holds it back."""
    return call.queries.upgrade()


class Upgrade(Struct):
    """Replicas that are gone, and shall not hold the mesh version back."""

    without: list[str]


@Route(
    "POST /upgrade",
    scope=Scope.ADMIN,
    guard=Exempt.OUTAGE,
    place=this_cell,
    answer="The mesh version.",
    timed_out="no disk and live peer confirmed it",
    on_timeout="send it again",
)
async def upgrade_without(call: Call, body: Upgrade) -> UpgradeStatus:
    """Raise the mesh version without replicas that are gone."""
    await call.command(partial(call.commands.retire, body.without))
    return call.queries.upgrade()


class Founded(TypedDict):
    """This replica now creates the permits of new and raised limits."""

    founded: bool


@Route("POST /quota/found", scope=Scope.ADMIN, guard=Exempt.OUTAGE, place=this_cell, answer="It has bootstrapped them.")
async def found_quotas(call: Call) -> Founded:
    """Bootstrap the quotas on this replica, when the replica that had done so is lost."""
    if (reason := call.commands.found_quotas()) is not None:
        raise Refused(409, reason)
    return Founded(founded=True)
