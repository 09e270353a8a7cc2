"""What an AG-UI run does: it sends a message, answers interrupts, or rejoins its thread. Needs the extra `ag-ui`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from functools import partial

from ag_ui.core import AssistantMessage, Message, ResumeEntry, RunAgentInput, UserMessage
from pydantic import ValidationError

from actonce.core.errors import KeyReused, NoSuchTask, PayloadInvalid, WrongState
from actonce.features.chats.events import well_formed
from actonce.features.chats.questions import Question
from actonce.server.http.chats.agui_events import RunWriter, split_interrupt_id
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import TurnFollower

SNAPSHOT_TURNS = 100


async def start_run(chat: Conversation) -> AsyncGenerator[bytes, None]:
    """Act on the request, and return the run's events. A run that breaks the protocol's rules ends with RUN_ERROR."""
    run = await chat.call.work_on_body(partial(_parse, chat.call.request.body))
    writer = RunWriter(chat.call, run)
    await chat.catch_up()
    try:
        if run.resume:
            return writer.write(await _resume(chat, run.resume))
        key = chat.task_key(run.run_id)
        known = chat.find_turn(f"{chat.chat.kind}/{key}")
        if run.messages and isinstance(run.messages[-1], UserMessage):
            return writer.write(await _send(chat, run.messages[-1], key, is_repeat=known is not None))
        if known is not None:
            return writer.write(TurnFollower(chat, known.task))
        return writer.write(*await _rejoin(chat))
    except (PayloadInvalid, NoSuchTask, WrongState, KeyReused) as error:
        return writer.refuse(error)


def _parse(body: bytes) -> RunAgentInput:
    try:
        return RunAgentInput.model_validate_json(body)
    except ValidationError as error:
        first = error.errors()[0]
        place = ".".join(map(str, first["loc"]))
        raise PayloadInvalid(f"the body is no RunAgentInput: {place[:200]}: {first['msg'][:200]}") from None


async def _send(chat: Conversation, said: UserMessage, key: str, *, is_repeat: bool) -> TurnFollower:
    message = await chat.prepare(_text_of(said))
    current = chat.call.queries.current_chat_turn(chat.id)
    if current is not None and current.approvals and not is_repeat and not message.terms.interrupts:
        raise WrongState("this thread has an open interrupt: answer it in `resume`. A run without messages shows it")
    return TurnFollower(chat, (await chat.submit(message, key, follows=True)).task)


def _text_of(message: UserMessage) -> str:
    if isinstance(message.content, str):
        return message.content
    texts = [part.text for part in message.content if part.type == "text"]
    if len(texts) < len(message.content):
        raise PayloadInvalid("this chat takes only text, and no images, audio or files")
    return "\n".join(texts)


async def _resume(chat: Conversation, entries: Sequence[ResumeEntry]) -> TurnFollower:
    """A question that has ended otherwise gets no signal, which the next wait of its name would take."""
    turn = chat.turn(split_interrupt_id(entries[0].interrupt_id)[0])
    questions = {(turn.task, one.key): one for one in (*turn.asked, *turn.pending) if one.signal}
    decisions: dict[Question, bool] = {}
    for entry in entries:
        question = questions.get(split_interrupt_id(entry.interrupt_id))
        if question is None or question in decisions:
            raise PayloadInvalid(f"the interrupt {entry.interrupt_id[:300]!r} is unknown, or is answered twice")
        decisions[question] = _approves(entry)
    for question, approves in decisions.items():
        turn = chat.turn(turn.task)
        if question in turn.approvals or question.key in turn.signal_keys:
            await chat.decide(turn.task, signal=question.signal, key=question.key, approves=approves)
    return TurnFollower(chat, turn.task, after=min(question.number for question in decisions))


def _approves(entry: ResumeEntry) -> bool:
    """Any further field is refused: whoever edits the arguments has not approved the original ones."""
    match False if entry.status == "cancelled" else entry.payload:
        case bool(approved):
            return approved
        case {"approved": bool(approved), **rest} if not (approved and rest):
            return approved
    raise PayloadInvalid('the payload that resolves an interrupt is {"approved": true} or {"approved": false}')


async def _rejoin(chat: Conversation) -> tuple[TurnFollower | None, list[Message]]:
    """The turn that is under way or has just failed, if any, and the transcript without its answer."""
    chat.call.allowance.open_stream()
    current = chat.call.queries.current_chat_turn(chat.id)
    rows = (await chat.transcript(limit=SNAPSHOT_TURNS))["turns"]
    task = current.task if current is not None else None
    if task is None and rows and rows[-1]["error"] is not None:
        task = rows[-1]["task"]
    messages: list[Message] = []
    for row in rows:
        if row["text"] is not None:
            messages.append(UserMessage(id=row["task"], content=well_formed(row["text"])))
        if row["answer"] and row["task"] != task:
            messages.append(AssistantMessage(id=f"{row['task']}#answer", content=well_formed(row["answer"])))
    return TurnFollower(chat, task) if task is not None else None, messages
