"""The routes of the webhooks that the agent declares."""

import logging
from dataclasses import replace
from functools import partial
from typing import Annotated, Any

from msgspec import Meta

from actonce.core.auth.signatures import Scheme
from actonce.core.http_protocol import JSON
from actonce.core.trace_context import read_trace_headers
from actonce.model.conversations import call_key_function
from actonce.model.webhooks import Webhook
from actonce.server.http.call import Call
from actonce.server.http.places import by_handler, this_cell
from actonce.server.http.responses import Refused, json_response
from actonce.server.http.route import NO_TOKEN, WEBHOOK, Answer, Exempt, Parameter, Route
from actonce.server.http.routes.tasks import ACCEPTED, TRACE_CONTEXT, Submitted
from actonce.server.http.webhook_keys import choose_key, has_other_content, shares_ids
from actonce.server.http.webhooks import FORM, STRUCTURED, UrlChallenge, payload_of, read_event
from actonce.tasks.readiness import Terms
from actonce_transports import HttpResponse

log = logging.getLogger("actonce.webhooks")

HookPath = Annotated[str, Meta(description="The path of a webhook that the agent declares.", examples=["github"])]


@Route(
    "POST /hook/{path}",
    scope=WEBHOOK,
    guard=Exempt.SUBMISSION,
    place=by_handler,
    repeatable=True,
    answer=ACCEPTED | {200: Answer("The event was known, or the sender expects this answer.", Any)},
    parameters=(
        Parameter("access_token", "The webhook's own token, for senders that cannot set a header."),
        *TRACE_CONTEXT,
    ),
    on_timeout="send it again",
    body_types=(JSON, STRUCTURED, FORM),
    large_body=True,
)
async def deliver_webhook(call: Call, path: HookPath, body: bytes) -> HttpResponse:
    """Deliver a webhook event."""
    hooks = call.queries.webhooks()
    headers = call.request.headers
    if (hook := hooks.get(path)) is None:
        raise Refused(404, f"the agent has no webhook {path!r}; it has: {', '.join(sorted(hooks)) or 'none'}")
    try:
        event_id, event = await call.work_on_body(partial(read_event, hook, headers, body))
    except UrlChallenge as asked:
        return json_response(200, {"challenge": asked.challenge})
    value = payload_of(hook, headers, event)
    payload = await call.values.pack("the event", value, size=len(body), fits=call.queries.payload_type(hook.kind))
    terms = await call.values.run(len(payload), partial(_terms, call, hook, value, payload))
    terms = replace(terms, trace=read_trace_headers(headers))
    if shares_ids(hook, hooks.values()):
        await call.command(call.commands.when_caught_up)
    key = await choose_key(call.queries, call.values, hook, event_id, event)
    call.visit.enter_submission(hook.kind, key, terms.conversation)
    send = partial(call.commands.submit, kind=hook.kind, payload=payload, key=key, terms=terms, first_counts=True)
    submitted = await call.command(send)  # the answer waits until the task is safe, so the sender need not repeat it
    # A refusal would only make the sender repeat the event. The content may be private, so the log leaves it out.
    if not submitted.new and await has_other_content(call.queries, call.values, hook, submitted.task, payload, event):
        log.warning(
            "webhook %r has dropped an event that differs from the first with its id: task %r keeps the first",
            hook.path,
            submitted.task,
        )
    if hook.verifier is not None and hook.verifier.scheme is Scheme.SLACK:
        return HttpResponse(200)  # Slack wants exactly this for a command, and shows any body to its user
    private = {"cache-control": "private"} if "access_token" in call.query else {}
    return json_response(202 if submitted.new else 200, Submitted(task=submitted.task, new=submitted.new), private)


def _terms(call: Call, hook: Webhook, event: object, payload: bytes) -> Terms:
    conversation = "" if hook.conversation is None else call_key_function(hook.kind, hook.conversation, event)
    return call.queries.with_conversation(Terms(conversation=conversation), hook.kind, payload, None)


@Route("OPTIONS /hook/{path}", scope=NO_TOKEN, place=this_cell, answer={200: Answer("Consent.")})
async def validate_webhook(call: Call, path: HookPath) -> HttpResponse:
    """Answer the validation request of a CloudEvents sender."""
    if path not in call.queries.webhooks():
        raise Refused(404, call.table.no_such_page())
    headers = {"allow": "OPTIONS, POST"}  # see CloudEvents' "HTTP 1.1 Web Hooks for Event Delivery", 4.2
    if origin := call.request.headers.get("webhook-request-origin"):
        headers["webhook-allowed-origin"] = origin if origin.isascii() and origin.isprintable() else "*"
        headers["webhook-allowed-rate"] = "*"
    return HttpResponse(200, headers=headers)


@Route("GET /hook/{path}", scope=WEBHOOK, place=this_cell, answer={}, is_listed=False)
async def refuse_get(call: Call, path: HookPath) -> HttpResponse:
    raise Refused(405, "a webhook takes POST")
