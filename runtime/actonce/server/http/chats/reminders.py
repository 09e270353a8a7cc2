"""Tells a page what the reminders of its conversation say, which no request of its own has caused."""

from collections.abc import AsyncGenerator

import anyio

from actonce.core.errors import ActonceError
from actonce.core.streams import KEEP_ALIVE_S
from actonce.facade.status.steps import paced
from actonce.features.schedules.occurrences import reminders_topic
from actonce.server.http.chats.conversation import Conversation
from actonce.server.http.chats.following import KEEP_ALIVE, data_line
from actonce.server.http.responses import Refused

RECENT_TURNS = 100


async def reminder_rows(chat: Conversation) -> AsyncGenerator[bytes]:
    """The recent reminders as turns of the transcript, and then each one that is new or has changed."""
    queries = chat.call.queries
    sent: dict[str, object] = {}
    changed = anyio.Event()

    def wake() -> None:
        changed.set()

    unwatch = chat.call.commands.watch_turn(reminders_topic(chat.id), wake)
    try:
        while True:
            page = await paced(queries.chat_turns(chat.id, limit=RECENT_TURNS, with_foreign=True))
            turns = [turn for turn in reversed(page.rows) if turn.payload is None]
            current: dict[str, object] = {turn.task: (turn.state, turn.said, turn.pending) for turn in turns}
            for turn in turns:
                if sent.get(turn.task) != current[turn.task]:
                    yield data_line(await chat.row(turn))
            sent = current
            while not changed.is_set():
                yield KEEP_ALIVE
                with chat.call.until_cut_off(chat.guard), anyio.move_on_after(KEEP_ALIVE_S):
                    await changed.wait()
            changed = anyio.Event()
    except ActonceError, Refused:
        return  # the reader connects again, and loses nothing
    finally:
        unwatch()


async def said_events(task: str, answer: str | None) -> AsyncGenerator[dict[str, object]]:
    """The stream of a reminder of another kind, whose own events are not for the user."""
    if answer:
        yield {"type": "delta", "text": answer}
    yield {"type": "end", "task": task, "state": "done", "answer": answer, "error": None}
