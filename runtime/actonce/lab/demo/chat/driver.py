"""Runs the chat agent through the faults of the demo, and counts what the outside world saw."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the demo runs in real time, on a loop of its own
import json
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict
from pathlib import Path

from actonce import Client
from actonce.lab.demo.chat.habits import show_habits
from actonce.lab.demo.chat.models import Model
from actonce.lab.demo.chat.people import Approver, Users, show_first_chat
from actonce.lab.demo.chat.protocol import SERVICES_PORT
from actonce.lab.demo.chat.report import ChatReport, as_progress, count_wrong_refunds, find_out_of_order, find_reruns
from actonce.lab.demo.chat.script import by_chat
from actonce.lab.demo.chat.services import Services
from actonce.lab.demo.driver import STALL_LIMIT_S, Demo, Narrator
from actonce.lab.demo.feed import as_json
from actonce.lab.demo.mesh import FeedMesh
from actonce.lab.demo.messages import KIND, Message
from actonce.lab.demo.report import Report
from actonce.tasks.intake.inbox import task_id

AGENT = "actonce.lab.demo.chat.agent:agent"
COPY_LIMIT_S = 2.0
"""For the second copy of a message."""
TRANSCRIPT_LIMIT_S = 10.0
"""For the last lines of the shown chat, once the replicas have agreed."""
NAMED_MAX = 10


async def run_chat_demo(
    folder: Path,
    messages: Sequence[Message],
    *,
    model: Model,
    rate: float,
    replicas: int,
    seed: int,
    narrator: Narrator,
    target: str = AGENT,
) -> ChatReport:
    """Run the demo in `folder`, which must exist and be empty. It stops all its processes, and closes the model.

    Raises:
        ActonceError: a process could not be started, or ended on its own.
    """
    approver = Approver(seed)
    services = Services(model, on_question=approver.ask, say=narrator.say)
    narrator.say(f"model: {model.label}")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(model.aclose)
        await model.complete({"messages": [{"role": "user", "content": "Say hello."}]})  # fail early on a wrong key
        await stack.enter_async_context(services)
        narrator.say(f"starting a feed and {replicas} replicas (seed {seed})")
        environment = {SERVICES_PORT: str(services.port)}
        mesh = FeedMesh(folder, replicas, seed, target=target, environment=environment, checks_fences=True)
        await stack.enter_async_context(mesh)
        addresses = [replica.address for replica in mesh.replicas]
        client = await stack.enter_async_context(Client(addresses))
        singles = [await stack.enter_async_context(Client(address, timeout_s=COPY_LIMIT_S)) for address in addresses]
        users = Users(client, singles, messages, rate)
        demo = Demo(
            mesh, users, seed=seed, narrator=narrator, stall_limit_s=STALL_LIMIT_S + model.limit_s, follow_work=True
        )
        plain = await _run_with_people(demo, client, users, approver)
        posts = await mesh.posts()
        habits_wrong = target == AGENT and plain.fault is None and not await show_habits(mesh, client, demo.say)
    (folder / "calls.jsonl").write_text("".join(json.dumps(asdict(call)) + "\n" for call in services.calls))

    progress = [as_progress(post) for post in (*posts, *map(as_json, services.posts))]
    repeated, interrupted = find_reruns([*services.calls, *progress])
    out_of_order = sorted(find_out_of_order(messages, posts, services.calls))
    for turn in out_of_order[:NAMED_MAX]:
        demo.say(f"out of order: {task_id(KIND, turn)}")
    for call in repeated[:NAMED_MAX]:
        demo.say(f"repeated: step {call.caller.step + 1} ({call.path}) of {task_id(KIND, call.caller.turn)}")
    model_calls = sum(call.path == "/model" for call in services.calls)
    questions = {(post.body["turn"], post.body["signal"]) for post in services.posts}
    doubled = plain.doubled + len(services.posts) - len(questions)
    return ChatReport(
        **{**asdict(plain), "doubled": doubled, "fenced": plain.fenced + len(services.fenced)},
        out_of_order=len(out_of_order),
        steps_repeated=len(repeated),
        steps_interrupted=len(interrupted),
        conversations=len(by_chat(messages)),
        model=model.label,
        model_calls=model_calls,
        tool_calls=len(services.calls) - model_calls,
        approvals=len(questions),
        refunds=len(services.refunds),
        refunds_wrong=count_wrong_refunds(approver.decisions, services.refunds.values()),
        habits_wrong=int(habits_wrong),
    )


async def _run_with_people(demo: Demo, client: Client, users: Users, approver: Approver) -> Report:
    try:
        async with asyncio.TaskGroup() as group:
            approving = group.create_task(approver.run(client))
            showing = group.create_task(show_first_chat(client, users, demo.say))
            report = await demo.run()
            approving.cancel()
            await asyncio.wait([showing], timeout=TRANSCRIPT_LIMIT_S)
            showing.cancel()
    except ExceptionGroup as failures:
        first: Exception = failures
        while isinstance(first, ExceptionGroup):
            first = first.exceptions[0]
        raise first from None
    return report
