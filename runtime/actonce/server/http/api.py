"""The HTTP API on a replica's port. It runs on the engine thread, so it answers even while handlers block."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial
from typing import Any, cast

import anyio
import anyio.lowlevel

from actonce.core.auth.signatures import Scheme, SignatureInvalid
from actonce.core.auth.tokens import new_token
from actonce.core.durations import advice_for, read_seconds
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
from actonce.core.http_protocol import ERROR_HEADER, NO_KEY, ROWS_MAX
from actonce.core.http_protocol import http_token as http_token
from actonce.core.naming import as_text
from actonce.core.settings import INLINE_BYTES_LIMIT
from actonce.core.times import TIME_ADVICE
from actonce.core.trace_context import read_trace_headers
from actonce.core.values.typed import json_default
from actonce.engine.commands import Commands
from actonce.engine.engine import Engine
from actonce.engine.queries import Queries
from actonce.engine.retirement import DeathUnproved, Retired
from actonce.engine.status.control import CONFIRM_S, CONFIRM_S_MAX, unconfirmed, undone
from actonce.engine.status.paging import Page
from actonce.engine.status.states import DEAD, EFFECT_STATES, TASK_STATES
from actonce.engine.status.steps import Steps, paced
from actonce.features.conversations.deletion import Deleted
from actonce.features.effects.doubts import ANSWERS
from actonce.features.memory.edits import MemoryEdit
from actonce.features.memory.service import NAME_BYTES_MAX, MemoryValueTooLarge, check_text, pack_memory
from actonce.features.steps.rewinds import Rewind
from actonce.model.conversations import call_key_function, conversation_id, split_conversation
from actonce.model.webhooks import Webhook
from actonce.server.http import metrics, ui
from actonce.server.http.access import HOOK, Access, Caller
from actonce.server.http.json_body import parse_json
from actonce.server.http.msgpack_body import (
    accepts_msgpack,
    msgpack_response,
    parse_msgpack,
    result_body,
    sends_msgpack,
    with_notes,
)
from actonce.server.http.openapi import document as openapi
from actonce.server.http.pages import page_headers, read_cursor, read_selection
from actonce.server.http.rewinds import read_rewind, rewind_result
from actonce.server.http.signals import read_signal
from actonce.server.http.streams import EventStreams
from actonce.server.http.tokens import read_new_token
from actonce.server.http.webhook_keys import choose_key, shares_ids
from actonce.server.http.webhooks import EventRefused, UrlChallenge, payload_of, read_event
from actonce.server.large_values import LargeValues, blob_bytes
from actonce.tasks.admission import Limit
from actonce.tasks.control import Ordered
from actonce.tasks.control_state import Target
from actonce.tasks.inbox import Submitted
from actonce.tasks.readiness import Terms, make_terms
from actonce_crdt import BlobRef, Done, Switch, parse_ref
from actonce_transports import HTTP_BODY_BYTES_MAX, HttpRequest, HttpResponse

ROWS_DEFAULT = 100
RESULT_WAIT_S_MAX = 60.0
ROSTER_WAIT_S = 10.0
REPAIR_WAIT_S = 1
"""The `Retry-After` for a damaged archive row. A linked peer repairs it within a round trip."""
VALUE_PATHS = ("/submit", "/signal", HOOK, "/memory/")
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
    "/result/TASK, /stream/TASK, /roster, /control, /report, /upgrade, /healthz, /readyz; POST /submit, /hook/PATH, "
    "/signal, /cancel/TASK, /retry/TASK, /drop/TASK, /doubts/EFFECT, /memory/NAME, /roster, /control, /quota/found, "
    "/upgrade, /retire, /rewind/TASK; GET /conversations; GET or DELETE /conversations/KIND/KEY"
    "; GET /whoami; GET or POST /tokens; DELETE /tokens/ID"
    "; GET /activity, /timeline/TASK, /ui, /openapi.json"
)

Encoder = Callable[[int, object], HttpResponse]


class HttpApi:
    """Answers plain HTTP requests for one engine.

    Health checks are open to everyone. All other routes need to pass `Access.admit`.
    """

    def __init__(self, engine: Engine, secret: bytes | None = None, *, threads: bool = False) -> None:
        """With `threads`, large values are parsed and encoded off the engine thread."""
        self._values = LargeValues(self._load_blob, threads=threads)
        self._queries = Queries(engine)
        self._commands = Commands(engine)
        self._streams = EventStreams(self._commands, self._values)
        self.access = Access(self._queries, self._commands, secret)

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        if request.path == "/healthz":
            facts = self._queries.minority()
            return _answer(200, {"ok": self._queries.is_alive(), **({"degraded": facts} if facts else {})})
        if request.path == "/readyz":
            return self._ready(request)
        if ui.is_ui_request(request):
            return ui.respond(request)
        caller = await self._authorize(request)
        if isinstance(caller, HttpResponse):
            return caller
        if request.method == "POST":
            if (not_a_member := self._queries.write_refusal()) is not None:
                return _named(_error(409, str(not_a_member)), not_a_member)
            if len(request.body) > HTTP_BODY_BYTES_MAX and not request.path.startswith(VALUE_PATHS):
                return _error(413, f"the body of this request has at most {HTTP_BODY_BYTES_MAX:,} bytes")
            content_type = request.headers.get("content-type", "").lower()
            is_known = content_type.startswith("application/json") or sends_msgpack(request)
            if not is_known and not request.path.startswith(HOOK):  # webhooks have a check of their own
                return _error(415, "send Content-Type: application/json")  # which keeps browsers out
        try:
            if caller.token is not None and request.method == "GET":
                return await self.access.while_valid(caller.token, partial(self._route, request, caller))
            return await self._route(request, caller)
        except Overloaded as error:
            return _named(_overloaded(error), error)
        except ArchiveDamaged as error:
            return _named(_with_headers(_error(503, str(error)), {"retry-after": str(REPAIR_WAIT_S)}), error)
        except ActonceError as error:
            return _named(_error(STATUS.get(type(error), 400), str(error)), error)

    async def _authorize(self, request: HttpRequest) -> Caller | HttpResponse:
        """The caller, or the refusal of a request without the right token or signature."""
        caller = self.access.admit(request)
        hook = self.access.webhook_of(request)
        if isinstance(caller, HttpResponse) or hook is None or hook.verifier is None or request.method != "POST":
            return caller
        verify = partial(hook.verifier.verify, request.headers, request.body, wall_s=self._queries.wall())
        try:
            await self._values.run(len(request.body), verify)
        except SignatureInvalid as error:
            return _error(401, str(error))
        return caller

    async def _route(self, request: HttpRequest, caller: Caller) -> HttpResponse:
        queries = self._queries
        match request.method, request.path.removeprefix("/").split("/", 1):
            case "GET", ["status"]:
                return _answer(200, await paced(queries.read_status()))
            case "GET", ["metrics"]:
                found = await paced(metrics.metrics(queries))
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
                if request.query.get("skipped", "0") not in ("", "0"):
                    return await self._list(request, queries.skipped(selection))
                return await self._list(request, queries.doubts(selection, resolved=resolved))
            case "POST", ["doubts", effect]:
                return await self._resolve(request, effect)
            case "GET", ["quota"]:
                return _answer(200, queries.quotas())
            case "GET", ["explain", task]:
                story = queries.explain(task)
                unknown = f"no task {task!r} is known here" + ("" if "/" in task else ": a task is named KIND/KEY")
                return (
                    await self._report(story, encode=_encoder(request)) if story is not None else _error(404, unknown)
                )
            case "GET", ["timeline", task]:
                events = await paced(queries.timeline(task, only=request.query.get("event")))
                if events is None:
                    raise NoSuchTask(f"no task {task!r} is known here")
                return await self._report(events, whole="event" in request.query)
            case "GET", ["activity"]:
                return _answer(200, await paced(queries.activity()))
            case "GET", ["result", task]:
                wait = request.query.get("wait", "0")
                return await self._result(request, task, wait)
            case "GET", ["stream", task]:
                if request.crowded:
                    return _error(503, "too many clients wait here: ask again in a while, or another replica")
                return await self._streams.respond(request, task)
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
            case "GET", ["conversations"]:
                after = request.query.get("after", "")
                steps = queries.conversations(
                    kind=request.query.get("kind"),
                    after=after,
                    limit=_limit(request),
                    search=request.query.get("search", ""),
                )
                return _answer(200, await paced(steps))
            case "GET", ["conversations", conversation]:
                return await self._conversation(request, conversation_id(*split_conversation(conversation)))
            case "DELETE", ["conversations", conversation]:
                return await self._delete_conversation(conversation_id(*split_conversation(conversation)))
            case "GET", ["openapi.json"]:
                return HttpResponse(200, openapi.encoded(), {"content-type": "application/json"})
            case "GET", ["whoami"]:
                return _answer(200, self.access.whoami(caller))
            case "GET", ["tokens"]:
                return _answer(200, queries.tokens())
            case "POST", ["tokens"]:
                return await self._create_token(request, caller)
            case "DELETE", ["tokens", key]:
                return await self._revoke_token(key)
            case "GET", ["report"]:
                limit = _limit(request) if "limit" in request.query else None
                return await self._report(await paced(queries.report(limit=limit)))
            case "GET", ["control"]:
                return _answer(200, queries.controls())
            case "POST", ["control"]:
                return await self._control(request)
            case "POST", ["quota", "found"]:
                reason = self._commands.found_quotas()
                return _answer(200, {"founded": True}) if reason is None else _error(409, reason)
            case "POST", ["submit"]:
                return await self._submit(request)
            case "POST", ["signal"]:
                return await self._signal(request)
            case "POST", ["hook", path]:
                return await self._hook(request, path)
            case "OPTIONS", ["hook", path] if path in queries.webhooks():
                return _consent(request)
            case "GET", ["hook", _]:
                return _error(405, "a webhook takes POST")
            case "POST", ["roster"]:
                return await self._change_roster(request)
            case "POST", ["retire"]:
                return await self._retire_replica(request)
            case "POST", ["rewind", task]:
                return await self._rewind(request, task)
            case "POST", ["cancel" | "retry" | "drop" as action, task]:
                return await self._task_command(action, task)
        return _error(404, f"no such page; there are {PAGES}")

    async def _list(self, request: HttpRequest, steps: Steps[Page[Any]]) -> HttpResponse:
        page = await paced(steps)
        headers = page_headers(request, page.next, damaged=self._queries.archive()["damaged"])
        return _with_headers(await self._report(page.rows), headers)

    def _ready(self, request: HttpRequest) -> HttpResponse:
        ready = self._queries.is_ready()
        acting = {"acting": True} if not ready and self._queries.is_acting() else {}
        # Errors of sources and sinks are quoted there, and the URLs in them may hold tokens.
        details = {"degraded": self._queries.warnings()} if isinstance(self.access.admit(request), Caller) else {}
        return _answer(200 if ready else 503, {"ready": ready, **acting, **details})

    async def _submit(self, request: HttpRequest) -> HttpResponse:
        """`{"kind": ..., "payload": ..., "key": ...}`; the key may come as `Idempotency-Key` instead."""
        body = await self._values.run(len(request.body), partial(_read_json, request))
        header = request.headers.get("idempotency-key")
        key = body.get("key") if isinstance(body, dict) else None
        if key is None and header:
            key = header.strip('"')
        key = as_text(key)
        if not isinstance(body, dict) or not isinstance(body.get("kind"), str) or not isinstance(key, str | None):
            return _error(400, 'the body is {"kind": text, "payload": any JSON, "key": text, integer or absent}')
        fits = self._queries.payload_type(body["kind"])
        sent = body.pop("payload", None)
        if "notes" in body:
            add = partial(with_notes, "the payload", sent, body["notes"], is_trusted=self.access.is_admin(request))
            sent = await self._values.run(len(request.body), add)
        payload = await self._values.pack("the payload", sent, size=len(request.body), fits=fits)
        fields = {name: body[name] for name in ("priority", "delay", "not_before", "after") if name in body}
        if isinstance(fields.get("not_before"), bool):
            return _error(400, f"not_before is not a time: {TIME_ADVICE}")
        terms = make_terms(self._queries.wall(), **fields, trace=read_trace_headers(request.headers))
        as_turn = partial(self._queries.with_conversation, terms, body["kind"], payload, body.get("conversation"))
        terms = await self._values.run(len(payload), as_turn)
        first_counts = body.get("first_counts", False)
        if not isinstance(first_counts, bool):
            raise PayloadInvalid(f"first_counts={first_counts!r}: use true or false")
        submit = partial(
            self._commands.submit, first_counts=first_counts, kind=body["kind"], payload=payload, key=key, terms=terms
        )
        limit_s = self._queries.submit_timeout_s()
        try:
            submitted: Submitted = raise_if_error(await _wait(submit, limit_s))
        except TimeoutError:
            again = "submit it again, same key" if key is not None else NO_KEY
            return _error(503, _not_replicated(limit_s, again))
        return _answer(202 if submitted.new else 200, {"task": submitted.task, "new": submitted.new})

    async def _signal(self, request: HttpRequest) -> HttpResponse:
        body = await self._values.run(len(request.body), partial(_read_json, request))
        read = partial(
            read_signal, body, request.headers.get("idempotency-key"), is_trusted=self.access.is_admin(request)
        )
        signal = await self._values.run(len(request.body), read)
        send = partial(
            self._commands.signal,
            task=signal.task,
            name=signal.name,
            value=signal.value,
            key=signal.key,
            request_id=signal.request_id,
        )
        limit_s = self._queries.submit_timeout_s()
        try:
            is_new: bool = raise_if_error(await _wait(send, limit_s))
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "send it again"))
        return _answer(202 if is_new else 200, {"task": signal.task, "name": signal.name, "new": is_new})

    async def _hook(self, request: HttpRequest, path: str) -> HttpResponse:
        """Accept a webhook event. The response waits until its task is safe, so the sender need not repeat it."""
        hook = self._queries.webhooks().get(path)
        limit_s = self._queries.submit_timeout_s()
        if hook is None:
            known = ", ".join(sorted(self._queries.webhooks())) or "none"
            return _error(404, f"the agent has no webhook {path!r}; it has: {known}")
        try:
            event_id, event = await self._values.run(
                len(request.body), partial(read_event, hook, request.headers, request.body)
            )
            fits = self._queries.payload_type(hook.kind)
            value = payload_of(hook, request.headers, event)
            payload = await self._values.pack("the event", value, size=len(request.body), fits=fits)
            terms = await self._values.run(len(payload), partial(self._hook_terms, hook, value, payload))
            terms = replace(terms, trace=read_trace_headers(request.headers))
            if shares_ids(hook, self._queries.webhooks().values()):
                await _wait(self._commands.when_caught_up, limit_s)
            key = await choose_key(self._queries, self._values, hook, event_id, event)
            submit = partial(
                self._commands.submit, kind=hook.kind, payload=payload, key=key, terms=terms, first_counts=True
            )
            submitted: Submitted = raise_if_error(await _wait(submit, limit_s))
        except UrlChallenge as asked:
            return _answer(200, {"challenge": asked.challenge})
        except EventRefused as error:
            return _error(error.status, str(error))
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "send it again"))
        if hook.verifier is not None and hook.verifier.scheme is Scheme.SLACK:
            return HttpResponse(200)  # Slack wants exactly this for a command, and shows any body to its user
        answer = _answer(202 if submitted.new else 200, {"task": submitted.task, "new": submitted.new})
        return _with_headers(answer, {"cache-control": "private"}) if "access_token" in request.query else answer

    def _hook_terms(self, hook: Webhook, event: object, payload: bytes) -> Terms:
        if hook.conversation is not None:
            return Terms(conversation=call_key_function(hook.kind, hook.conversation, event))
        return self._queries.with_conversation(Terms(), hook.kind, payload, None)

    async def _conversation(self, request: HttpRequest, conversation: str) -> HttpResponse:
        name = request.query.get("name")
        if name is not None:
            check_text("the name", name, NAME_BYTES_MAX)
        found = await paced(self._queries.conversation(conversation, name=name, after=request.query.get("after", "")))
        if found is None:
            return _error(404, f"no conversation {conversation!r} is known here")
        return await self._report(found, whole=True, encode=_encoder(request))

    async def _delete_conversation(self, conversation: str) -> HttpResponse:
        if (not_a_member := self._queries.write_refusal()) is not None:
            return _error(409, str(not_a_member))
        limit_s = self._queries.submit_timeout_s()
        try:
            deleted: Deleted = raise_if_error(
                await _wait(partial(self._commands.delete_conversation, conversation), limit_s)
            )
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "repeat the deletion"))
        if not deleted.found:
            return _error(404, f"no conversation {conversation!r} is known here")
        return _answer(200, {"conversation": conversation, "cancelled": deleted.cancelled})

    async def _create_token(self, request: HttpRequest, caller: Caller) -> HttpResponse:
        token = new_token()
        issuer = caller.token.key if caller.token is not None else ""
        fields = _read_json(request)
        limit_s = self._queries.submit_timeout_s()
        try:
            await _wait(self._commands.when_caught_up, limit_s)
            new = read_new_token(fields, token=token, issuer=issuer, wall_s=self._queries.wall())
            await _wait(partial(self._commands.create_token, new), limit_s)
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "create another token; nobody gets this one"))
        return _with_headers(_answer(201, {**self._token_row(new.id), "token": token}), {"cache-control": "no-store"})

    async def _revoke_token(self, key: str) -> HttpResponse:
        if (not_a_member := self._queries.write_refusal()) is not None:
            return _named(_error(409, str(not_a_member)), not_a_member)
        limit_s = self._queries.submit_timeout_s()
        try:
            if self._queries.token(key) is None:
                await _wait(self._commands.when_caught_up, limit_s)
            await _wait(partial(self._commands.revoke_token, key), limit_s)
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "revoke it again"))
        return _answer(200, self._token_row(key))

    def _token_row(self, key: str) -> dict[str, object]:
        token = self._queries.token(key)
        return dict(self._queries.token_row(token)) if token is not None else {"id": key}  # it expired long ago

    async def _change_roster(self, request: HttpRequest) -> HttpResponse:
        """`{"add": name}`, `{"remove": name}` or `{"recover": [name, ...]}`; answered once it is decided."""
        match _read_json(request):
            case {"add": str(name)}:
                change: Callable[..., None] = partial(self._commands.add_voter, name)
            case {"remove": str(name)}:
                change = partial(self._commands.remove_voter, name)
            case {"recover": list(lost)} if all(isinstance(name, str) for name in lost):
                change = partial(self._commands.recover_roster, lost)
            case _:
                return _error(400, 'the body is {"add": name}, {"remove": name} or {"recover": [lost voter, ...]}')
        try:
            refusal: str | None = await _wait(change, ROSTER_WAIT_S)
        except TimeoutError:
            return _error(503, f"not decided within {ROSTER_WAIT_S:g} s: it may still be; check with `actonce roster`")
        return _error(409, refusal) if refusal is not None else _answer(200, self._queries.roster())

    async def _retire_replica(self, request: HttpRequest) -> HttpResponse:
        """`{"name": name, "stopped": true}`; `stopped` is needed only if the replica's death is not proved."""
        match _read_json(request):
            case {"name": str(name), **rest} if isinstance(stopped := rest.get("stopped", False), bool) and isinstance(
                lose_data := rest.get("lose_data", False), bool
            ):
                retire = partial(self._commands.retire_replica, name, stopped=stopped, lose_data=lose_data)
            case _:
                return _error(400, 'the body is {"name": text, "stopped" and "lose_data": true, false or absent}')
        limit_s = self._queries.submit_timeout_s()
        try:
            retired: Retired = raise_if_error(await _wait(retire, limit_s))
        except DeathUnproved as error:
            return _answer(409, {"error": str(error), "needs_confirmation": True})
        except TimeoutError:
            return _error(503, f"not completed within {limit_s:g} s: check `actonce status`, and send it again")
        return _answer(200, asdict(retired))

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
        return await self._report(value, whole="history" not in request.query, encode=_encoder(request))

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

    async def _rewind(self, request: HttpRequest, task: str) -> HttpResponse:
        asked, is_dry_run = read_rewind(_read_json(request))
        if is_dry_run:
            return _answer(200, rewind_result(self._commands.plan_rewind(task, asked), "unchanged"))
        limit_s = self._queries.submit_timeout_s()
        try:
            rewind: Rewind = await _wait(partial(self._commands.rewind, task, asked), limit_s)
        except TimeoutError:
            return _error(503, _not_replicated(limit_s, "see `actonce explain` for whether the task runs again"))
        return _answer(200, rewind_result(rewind, "retried"))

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

    async def _result(self, request: HttpRequest, task: str, wait: str) -> HttpResponse:
        try:
            wait_s = read_seconds(wait)
            wait_s = min(max(float(wait) if wait_s is None else wait_s, 0.0), RESULT_WAIT_S_MAX)  # "nan" stays itself
            if math.isnan(wait_s):
                raise ValueError("not a number")
        except ValueError:
            return _error(400, f"wait={wait!r} is not a duration: {advice_for(wait)}")
        if self._queries.has_outcome(task):
            wait_s = RESULT_WAIT_S_MAX  # only the disk is left to wait for, and it may be busy
        elif wait_s and request.crowded:
            return _error(503, "too many clients wait here: ask again in a while, or another replica")
        stops: list[Callable[[], None]] = []
        try:
            done: Done = await _wait(lambda reply: stops.append(self._commands.result(task, reply)), wait_s)
        except TimeoutError:
            return _error(404, f"task {task!r} has no outcome yet")
        finally:
            for stop in stops:
                stop()
        wants_notes = "notes" in request.query and accepts_msgpack(request)
        is_trusted = wants_notes and self.access.is_admin(request)
        read = partial(result_body, task, ok=done.ok, wants_notes=wants_notes, is_trusted=is_trusted)
        body = await self._values.read(done.result, read)
        ref = parse_ref(done.result)
        return await self._values.run(ref.size if ref else 0, partial(_encoder(request), 200, body))

    async def _report(self, report: object, *, whole: bool = False, encode: Encoder | None = None) -> HttpResponse:
        """Answer with a report that may hold placeholders for large values."""
        size = blob_bytes(report)
        if size:
            await self._values.fill_in(report, whole=whole)
        return await self._values.run(size, partial(encode or _answer, 200, report))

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


def _consent(request: HttpRequest) -> HttpResponse:
    """Answer the validation request of a sender (CloudEvents' "HTTP 1.1 Web Hooks for Event Delivery", 4.2)."""
    headers = {"allow": "OPTIONS, POST"}
    if origin := request.headers.get("webhook-request-origin"):
        headers["webhook-allowed-origin"] = origin if origin.isascii() and origin.isprintable() else "*"
        headers["webhook-allowed-rate"] = "*"
    return HttpResponse(200, headers=headers)


def _read_json(request: HttpRequest) -> Any:
    if sends_msgpack(request):
        return parse_msgpack(request.body)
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
            limit_s = read_seconds(fields.get("timeout_s", CONFIRM_S))
            texts = isinstance(kind, str | None) and isinstance(replica, str | None) and isinstance(reason, str)
            if texts and limit_s is not None and limit_s <= CONFIRM_S_MAX:
                return Target(kind, replica), mode, reason, limit_s
    raise PayloadInvalid(
        'the body is {"mode": run, drain, pause, stop or halt, "kind": text or absent, "replica": text or absent, '
        f'"reason": text or absent, "timeout_s": 0 to {CONFIRM_S_MAX:g} or absent}}'
    )


def _limit(request: HttpRequest) -> int:
    text = request.query.get("limit", "")
    return min(int(text), ROWS_MAX) if re.fullmatch("[0-9]{1,9}", text) else ROWS_DEFAULT


def _answer(status: int, body: object) -> HttpResponse:
    text = json.dumps(body, ensure_ascii=False, default=json_default)
    return HttpResponse(status, text.encode("utf-8", "backslashreplace") + b"\n", {"content-type": "application/json"})


def _encoder(request: HttpRequest) -> Encoder:
    """For an answer that holds stored values."""
    return msgpack_response if accepts_msgpack(request) else _answer


def _named(response: HttpResponse, error: ActonceError) -> HttpResponse:
    """Lets a client raise the same class. An internal class goes by the name of its nearest public base."""
    name = next(one.__name__ for one in type(error).__mro__ if one.__module__ == ActonceError.__module__)
    return _with_headers(response, {ERROR_HEADER: name})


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
