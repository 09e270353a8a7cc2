"""The HTTP API on a replica's port. It runs on the engine thread, so it answers even while handlers block."""

from __future__ import annotations

import hashlib
import hmac
import json
import math
import re
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any, cast

import anyio
import anyio.lowlevel

from actonce.core.errors import (
    ActonceError,
    ArchiveDamaged,
    Draining,
    KeyReused,
    MemoryInvalid,
    NeedsUpgrade,
    NoSuchTarget,
    NoSuchTask,
    NotSettled,
    Overloaded,
    PayloadInvalid,
    PayloadTooLarge,
    RosterRefused,
    UnknownKind,
    ValueUnavailable,
    WrongState,
    raise_if_error,
)
from actonce.core.payloads import pack_payload
from actonce.core.settings import INLINE_BYTES_LIMIT
from actonce.engine.commands import Commands
from actonce.engine.engine import Engine
from actonce.engine.queries import Queries
from actonce.engine.status.control import CONFIRM_S, CONFIRM_S_MAX, unconfirmed, undone
from actonce.engine.status.paging import Page
from actonce.engine.status.states import DEAD, EFFECT_STATES, TASK_STATES
from actonce.engine.status.steps import Steps, paced
from actonce.features.effects.doubts import ANSWERS
from actonce.features.memory.edits import MemoryEdit
from actonce.features.memory.service import MemoryValueTooLarge, pack_memory
from actonce.server.http import metrics
from actonce.server.http.json_body import parse_json
from actonce.server.http.pages import page_headers, read_cursor, read_selection
from actonce.server.http.webhooks import EventRefused, hook_token, read_event
from actonce.server.large_values import LargeValues, blob_bytes
from actonce.tasks.admission import Limit
from actonce.tasks.control import Ordered
from actonce.tasks.control_state import Target
from actonce.tasks.inbox import NO_KEY, Submitted
from actonce.tasks.readiness import make_terms
from actonce_crdt import BlobRef, Done, Switch, parse_ref
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest, HttpResponse
from actonce_transports.address import Address

ROWS_DEFAULT = 100
ROWS_MAX = 10_000
RESULT_WAIT_S_MAX = 60.0
ROSTER_WAIT_S = 10.0
REPAIR_WAIT_S = 1
"""The `Retry-After` for a damaged archive row. A linked peer repairs it within a round trip."""
HOOK = "/hook/"
VALUE_PATHS = ("/submit", HOOK, "/memory/")
"""Requests that carry a value, and so may be large."""
STATUS = {
    NoSuchTarget: 404,
    NoSuchTask: 404,
    UnknownKind: 404,
    NeedsUpgrade: 409,
    RosterRefused: 409,
    WrongState: 409,
    KeyReused: 422,
    PayloadTooLarge: 413,
    MemoryValueTooLarge: 413,
    ValueUnavailable: 503,
    Draining: 503,
    NotSettled: 503,
}
"""HTTP status by error class. Any other `ActonceError` is 400."""
PAGES = (
    "GET /status, /metrics, /tasks, /dead, /posts, /doubts, /schedules, /quota, /memory, /memory/NAME, /explain/TASK, "
    "/result/TASK, /roster, /control, /report, /upgrade, /healthz, /readyz; POST /submit, /hook/PATH, "
    "/cancel/TASK, /retry/TASK, /drop/TASK, /doubts/EFFECT, /memory/NAME, /roster, /control, /quota/found, /upgrade"
)


def http_token(secret: bytes) -> str:
    """The bearer token of a mesh, derived from its secret."""
    return hmac.digest(secret, b"actonce http", hashlib.sha256).hex()


def refuse(secret: bytes | None, request: HttpRequest) -> HttpResponse | None:
    """The refusal of an unauthorized request, or None. It needs only the request head.

    With a secret, every request needs `Authorization: Bearer <http_token>`; a webhook also accepts its own token
    (`webhooks.hook_token`). Without a secret, only programs on this host can connect. Browsers are kept out by the
    Host header, and later by the content type. A local proxy asks on behalf of others, and most say so: it may
    forward only webhooks, whose signatures it can check.
    """
    if secret is not None:
        given = request.headers.get("authorization", "").encode()
        tokens = [http_token(secret)]
        if request.path.startswith(HOOK):
            tokens.append(hook_token(secret, request.path.removeprefix(HOOK)))
        if not any(hmac.compare_digest(given, f"Bearer {token}".encode()) for token in tokens):
            return _error(401, "this mesh has a secret: send its token (actonce does so with --secret-file)")
        return None
    host = re.sub(":[0-9]*$", "", request.headers.get("host", "")).strip("[]")
    for_others = "x-forwarded-for" in request.headers and not request.path.startswith(HOOK)
    if for_others or not request.loopback or not Address(host, 0).loopback:
        return _error(403, "a replica without a secret answers programs on its own host only")
    return None


class HttpApi:
    """Answers plain HTTP requests for one engine.

    Health checks are open to everyone. All other routes need to pass `refuse`.
    """

    def __init__(self, engine: Engine, secret: bytes | None = None, *, threads: bool = False) -> None:
        """With `threads`, large values are parsed and encoded off the engine thread."""
        self._values = LargeValues(self._load_blob, threads=threads)
        self._queries = Queries(engine)
        self._commands = Commands(engine)
        self._secret = secret

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        if request.path == "/healthz":
            facts = self._queries.minority()
            return _answer(200, {"ok": self._queries.is_alive(), **({"degraded": facts} if facts else {})})
        if request.path == "/readyz":
            return self._ready(request)
        refusal = refuse(self._secret, request)
        if refusal is not None:
            return refusal
        if request.method == "POST":
            if (not_a_member := self._queries.write_refusal()) is not None:
                return _error(409, str(not_a_member))
            if len(request.body) > HTTP_BODY_BYTES_MAX and not request.path.startswith(VALUE_PATHS):
                return _error(413, f"the body of this request has at most {HTTP_BODY_BYTES_MAX:,} bytes")
            json_sent = request.headers.get("content-type", "").startswith("application/json")
            if not json_sent and not request.path.startswith(HOOK):  # webhooks have a check of their own
                return _error(415, "send Content-Type: application/json")  # which keeps browsers out
        try:
            return await self._route(request)
        except Overloaded as error:
            return _overloaded(error)
        except ArchiveDamaged as error:
            return _with_headers(_error(503, str(error)), {"retry-after": str(REPAIR_WAIT_S)})
        except ActonceError as error:
            return _error(STATUS.get(type(error), 400), str(error))

    async def _route(self, request: HttpRequest) -> HttpResponse:
        queries = self._queries
        match request.method, request.path.removeprefix("/").split("/", 1):
            case "GET", ["status"]:
                return _answer(200, queries.status())
            case "GET", ["metrics"]:
                found = metrics.metrics(queries)
                return HttpResponse(200, found.encode(), {"Content-Type": metrics.CONTENT_TYPE})
            case "GET", ["tasks"]:
                selection = read_selection(request, limit=_limit(request), states=TASK_STATES)
                return await self._list(request, queries.tasks(selection))
            case "GET", ["schedules"]:
                return _answer(200, queries.schedules())
            case "GET", ["posts"]:
                selection = read_selection(request, limit=_limit(request), states=EFFECT_STATES)
                return await self._list(request, queries.posts(selection))
            case "GET", ["dead"]:
                selection = read_selection(request, limit=_limit(request), states=DEAD)
                return await self._list(request, queries.dead(selection))
            case "GET", ["doubts"]:
                resolved = request.query.get("all", "0") not in ("", "0")
                selection = read_cursor(request, limit=_limit(request))
                return await self._list(request, queries.doubts(selection, resolved=resolved))
            case "POST", ["doubts", effect]:
                return await self._resolve(request, effect)
            case "GET", ["quota"]:
                return _answer(200, queries.quotas())
            case "GET", ["explain", task]:
                story = queries.explain(task)
                unknown = f"no task {task!r} is known here" + ("" if "/" in task else ": a task is named KIND/KEY")
                return await self._report(story) if story is not None else _error(404, unknown)
            case "GET", ["result", task]:
                return await self._result(task, request.query.get("wait", "0"), crowded=request.crowded)
            case "GET", ["roster"]:
                return _answer(200, queries.roster())
            case "GET", ["upgrade"]:
                return _answer(200, queries.upgrade())
            case "POST", ["upgrade"]:
                return await self._retire(request)
            case "GET", ["memory"]:
                return await self._list_memory(request)
            case "GET", ["memory", name]:
                return await self._recall(request, name)
            case "POST", ["memory", name]:
                return await self._remember(request, name)
            case "GET", ["report"]:
                return await self._report(await paced(queries.report()))
            case "GET", ["control"]:
                return _answer(200, queries.controls())
            case "POST", ["control"]:
                return await self._control(request)
            case "POST", ["quota", "found"]:
                reason = self._commands.found_quotas()
                return _answer(200, {"founded": True}) if reason is None else _error(409, reason)
            case "POST", ["submit"]:
                return await self._submit(request)
            case "POST", ["hook", path]:
                return await self._hook(request, path)
            case "GET", ["hook", _]:
                return _error(405, "a webhook takes POST")
            case "POST", ["roster"]:
                return await self._change_roster(request)
            case "POST", ["cancel" | "retry" | "drop" as action, task]:
                return await self._task_command(action, task)
        return _error(404, f"no such page; there are {PAGES}")

    async def _list(self, request: HttpRequest, steps: Steps[Page[Any]]) -> HttpResponse:
        page = await paced(steps)
        headers = page_headers(request, page.next, damaged=self._queries.archive()["damaged"])
        return _with_headers(await self._report(page.rows), headers)

    def _ready(self, request: HttpRequest) -> HttpResponse:
        ready = self._queries.is_ready()
        # Errors of sources and sinks are quoted there, and the URLs in them may hold tokens.
        details = {"degraded": self._queries.warnings()} if refuse(self._secret, request) is None else {}
        return _answer(200 if ready else 503, {"ready": ready, **details})

    async def _submit(self, request: HttpRequest) -> HttpResponse:
        """`{"kind": ..., "payload": ..., "key": ...}`; the key may come as `Idempotency-Key` instead."""
        body = await self._values.run(len(request.body), partial(_read_json, request))
        header = request.headers.get("idempotency-key")
        key = body.get("key") if isinstance(body, dict) else None
        if key is None and header:
            key = header.strip('"')
        if not isinstance(body, dict) or not isinstance(body.get("kind"), str) or not isinstance(key, str | None):
            return _error(400, 'the body is {"kind": text, "payload": any JSON, "key": text or absent}')
        payload = await self._values.run(
            len(request.body), partial(pack_payload, "the payload", body.pop("payload", None))
        )
        fields = {name: body[name] for name in ("priority", "delay", "not_before", "after") if name in body}
        terms = make_terms(self._queries.wall(), **_parse_not_before(fields))
        submit = partial(self._commands.submit, kind=body["kind"], payload=payload, key=key, terms=terms)
        limit_s = self._queries.submit_timeout_s()
        try:
            submitted: Submitted = raise_if_error(await _wait(submit, limit_s))
        except TimeoutError:
            again = "submit it again, same key" if key is not None else NO_KEY
            return _error(503, _not_replicated(limit_s, again))
        return _answer(202 if submitted.new else 200, {"task": submitted.task, "new": submitted.new})

    async def _hook(self, request: HttpRequest, path: str) -> HttpResponse:
        """Accept a webhook event. The response waits until its task is safe, so the sender need not repeat it."""
        hook = self._queries.webhooks().get(path)
        limit_s = self._queries.submit_timeout_s()
        if hook is None:
            known = ", ".join(sorted(self._queries.webhooks())) or "none"
            return _error(404, f"the agent has no webhook {path!r}; it has: {known}")
        try:
            key, event = await self._values.run(
                len(request.body), partial(read_event, hook, request.headers, request.body)
            )
            payload = await self._values.run(len(request.body), partial(pack_payload, "the event", event))
            submit = partial(self._commands.submit, kind=hook.kind, payload=payload, key=key, first_counts=True)
            submitted: Submitted = raise_if_error(await _wait(submit, limit_s))
        except EventRefused as error:
            return _error(error.status, str(error))
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "send it again"))
        return _answer(202 if submitted.new else 200, {"task": submitted.task, "new": submitted.new})

    async def _change_roster(self, request: HttpRequest) -> HttpResponse:
        """`{"add": name}` or `{"remove": name}`; answered once it is decided."""
        match _read_json(request):
            case {"add": str(name)}:
                change = self._commands.add_voter
            case {"remove": str(name)}:
                change = self._commands.remove_voter
            case _:
                return _error(400, 'the body is {"add": name} or {"remove": name}')
        try:
            refusal: str | None = await _wait(partial(change, name), ROSTER_WAIT_S)
        except TimeoutError:
            return _error(503, f"not decided within {ROSTER_WAIT_S:g} s: it may still be; check with `actonce roster`")
        return _error(409, refusal) if refusal is not None else _answer(200, self._queries.roster())

    async def _retire(self, request: HttpRequest) -> HttpResponse:
        """`{"without": [name, ...]}`."""
        match _read_json(request):
            case {"without": list(names)} if all(isinstance(name, str) for name in names):
                limit_s = self._queries.submit_timeout_s()
            case _:
                return _error(400, 'the body is {"without": [name, ...]}')
        try:
            await _wait(partial(self._commands.retire, names), limit_s)
        except TimeoutError:
            return _error(503, f"no disk and live peer confirmed it within {limit_s:g} s: send it again")
        return _answer(200, self._queries.upgrade())

    async def _list_memory(self, request: HttpRequest) -> HttpResponse:
        prefix = request.query.get("prefix", "")
        after = request.query.get("after", "")
        steps = self._queries.memory_names(prefix=prefix, limit=_limit(request), after=after)
        return _answer(200, await paced(steps))

    async def _recall(self, request: HttpRequest, name: str) -> HttpResponse:
        value: object
        if "history" in request.query:
            value = self._queries.memory_history(name)
        else:
            limit = {"limit": _limit(request)} if "limit" in request.query else {}
            value = await paced(self._queries.recall(name, after=request.query.get("after", ""), **limit))
        if not value:
            return _error(404, f"nothing is remembered under {name!r}")
        return await self._report(value, whole="history" not in request.query)

    async def _remember(self, request: HttpRequest, name: str) -> HttpResponse:
        limit_s = self._queries.submit_timeout_s()
        edit = await self._values.run(len(request.body), partial(_read_memory_edit, request))
        packed = b""
        if len(request.body) > INLINE_BYTES_LIMIT and "value" in edit:
            packed = await self._values.run(len(request.body), partial(pack_memory, edit["value"]))
        try:
            state: str = raise_if_error(
                await _wait(partial(self._commands.edit_memory, name, edit, packed=packed), limit_s)
            )
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "read the value, then repeat the write"))
        return _answer(200, {"name": name, "state": state})

    async def _task_command(self, action: str, task: str) -> HttpResponse:
        calls = {"cancel": self._commands.cancel, "retry": self._commands.retry, "drop": self._commands.drop}
        return await self._run_command(partial(calls[action], task), lambda state: {"task": task, "state": state})

    async def _resolve(self, request: HttpRequest, effect: str) -> HttpResponse:
        """`{"answer": "posted" | "resend" | "skip"}`."""
        try:
            answer = json.loads(request.body)["answer"]
        except (ValueError, RecursionError, LookupError, TypeError):
            answer = None
        if not isinstance(answer, str) or answer not in ANSWERS:
            return _error(400, f'the body is {{"answer": one of {", ".join(ANSWERS)}}}')
        call = partial(self._commands.resolve_doubt, effect, answer)
        return await self._run_command(call, lambda state: {"effect": effect, "answer": state})

    async def _run_command(
        self, call: Callable[[Callable[[str], None]], None], make_body: Callable[[str], dict[str, str]]
    ) -> HttpResponse:
        limit_s = self._queries.submit_timeout_s()
        try:
            state: str = await _wait(call, limit_s)
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "repeat the command"))
        return _answer(200, make_body(state))

    async def _control(self, request: HttpRequest) -> HttpResponse:
        """`{"mode": ..., "kind" or "replica": ..., "reason": ...}`.

        A halt is answered once all replicas have confirmed it. After the time limit the answer is 504 with the
        missing names, and the halt stays in force. If it is ended first, the answer is 409.
        """
        given: list[Switch] = []
        target, mode, reason, limit_s = _read_control(request)

        def issue(reply: Callable[[Ordered], None]) -> None:
            given.append(self._commands.control(reply, target=target, mode=mode, reason=reason))

        try:
            ordered: Ordered = await _wait(issue, limit_s)
        except TimeoutError:
            if mode != "halt":
                return _error(503, _not_replicated(limit_s, "repeat the command"))
            progress = self._queries.control_progress(given[0], target)
            facts = self._queries.control_result(progress)
            return _answer(504, {"error": str(unconfirmed(progress, limit_s)), **facts})
        facts = self._queries.control_result(ordered)
        if ordered.missing:
            return _answer(409, {"error": str(undone(ordered)), **facts})
        return _answer(200, facts)

    async def _result(self, task: str, wait: str, *, crowded: bool) -> HttpResponse:
        try:
            wait_s = min(max(float(wait), 0.0), RESULT_WAIT_S_MAX)  # in this order "nan" stays itself
            if math.isnan(wait_s):
                raise ValueError("not a number")
        except ValueError:
            return _error(400, f"wait={wait!r} is not a number of seconds")
        if self._queries.has_outcome(task):
            wait_s = RESULT_WAIT_S_MAX  # only the disk is left to wait for, and it may be busy
        elif wait_s and crowded:
            return _error(503, "too many clients wait here: ask again in a while, or another replica")
        stops: list[Callable[[], None]] = []
        try:
            done: Done = await _wait(lambda reply: stops.append(self._commands.result(task, reply)), wait_s)
        except TimeoutError:
            return _error(404, f"task {task!r} has no outcome yet")
        finally:
            for stop in stops:
                stop()
        result = await self._values.read(done.result)
        ref = parse_ref(done.result)
        return await self._values.run(
            ref.size if ref else 0, partial(_answer, 200, {"task": task, "ok": done.ok, "result": result})
        )

    async def _report(self, report: object, *, whole: bool = False) -> HttpResponse:
        """Answer with a report that may hold placeholders for large values."""
        size = blob_bytes(report)
        if size:
            await self._values.fill_in(report, whole=whole)
        return await self._values.run(size, partial(_answer, 200, report))

    async def _load_blob(self, ref: BlobRef, fetch: bool) -> bytes | ActonceError:
        stops: list[Callable[[], None]] = []
        try:
            answer: bytes | ActonceError = await _wait(
                lambda reply: stops.append(self._commands.load_blob(ref, reply, fetch=fetch)), math.inf
            )
        finally:
            for stop in stops:
                stop()
        return answer


async def _wait(call: Callable[[Callable[[Any], None]], None], limit_s: float) -> Any:
    """Run `call(reply)` here, on the engine's thread, and wait for the reply."""
    answered = anyio.Event()
    answers = list[Any]()

    def reply(answer: Any) -> None:
        answers.append(answer)
        answered.set()

    call(reply)
    if not answers:  # else a limit of 0 would be over before the answer that is there
        with anyio.fail_after(limit_s):
            await answered.wait()
    return answers[0]


def _read_json(request: HttpRequest) -> Any:
    try:
        return parse_json(request.body)
    except (ValueError, RecursionError) as error:
        raise PayloadInvalid(f"the body is not JSON: {error}") from None


def _read_memory_edit(request: HttpRequest) -> MemoryEdit:
    """Check the outline of the body; `plan_edit` checks the values."""
    body = _read_json(request)
    if not isinstance(body, dict) or ("value" in body) == (body.get("remove") is True):
        raise MemoryInvalid(
            'the body is {"value": any JSON, "ttl": seconds or absent}, {"value": "...", "text": true} or '
            '{"remove": true}; "field" names a field of a map'
        )
    return cast(MemoryEdit, body)


def _read_control(request: HttpRequest) -> tuple[Target, str, str, float]:
    """Target, mode, reason and time limit."""
    match fields := _read_json(request):
        case {"mode": str(mode)} if set(fields) <= {"mode", "kind", "replica", "reason", "timeout_s"}:
            kind = fields.get("kind")
            replica = fields.get("replica")
            reason = fields.get("reason", "")
            limit_s = fields.get("timeout_s", CONFIRM_S)
            texts = isinstance(kind, str | None) and isinstance(replica, str | None) and isinstance(reason, str)
            if texts and isinstance(limit_s, int | float) and 0 <= limit_s <= CONFIRM_S_MAX:
                return Target(kind, replica), mode, reason, float(limit_s)
    raise PayloadInvalid(
        'the body is {"mode": run, drain, pause, stop or halt, "kind": text or absent, "replica": text or absent, '
        f'"reason": text or absent, "timeout_s": 0 to {CONFIRM_S_MAX:g} or absent}}'
    )


def _parse_not_before(fields: dict[str, Any]) -> dict[str, Any]:
    """JSON has no times: `not_before` comes as ISO 8601 with its zone, or as unix seconds."""
    text = fields.get("not_before")
    if isinstance(text, str):
        try:
            fields = {**fields, "not_before": datetime.fromisoformat(text)}
        except ValueError:
            raise PayloadInvalid(f"not_before={text!r}: write a time such as 2026-11-21T09:00:00+01:00") from None
    elif text is not None and (isinstance(text, bool) or not isinstance(text, int | float)):
        raise PayloadInvalid(f"not_before={text!r}: use unix seconds, or a time with its zone")
    return fields


def _limit(request: HttpRequest) -> int:
    text = request.query.get("limit", "")
    return min(int(text), ROWS_MAX) if re.fullmatch("[0-9]{1,9}", text) else ROWS_DEFAULT


def _answer(status: int, body: object) -> HttpResponse:
    text = json.dumps(body, ensure_ascii=False, default=repr)
    return HttpResponse(status, text.encode("utf-8", "backslashreplace") + b"\n", {"content-type": "application/json"})


def _overloaded(error: Overloaded) -> HttpResponse:
    """429 where slowing down helps, and 503 for the disk, where it does not."""
    body = {"error": str(error), "limit": error.limit, "retry_after_s": error.retry_after_s}
    answer = _answer(503 if error.limit == Limit.DISK else 429, body)
    headers = {**answer.headers, "retry-after": str(math.ceil(error.retry_after_s))}
    return HttpResponse(answer.status, answer.body, headers)


def _with_headers(response: HttpResponse, headers: dict[str, str]) -> HttpResponse:
    return HttpResponse(response.status, response.body, {**response.headers, **headers})


def _not_replicated(limit_s: float, action: str) -> str:
    return f"not stored and replicated within {limit_s:g} s: {action}"


def _error(status: int, reason: str) -> HttpResponse:
    return _answer(status, {"error": reason})
