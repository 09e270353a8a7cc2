"""Finds the turn from which each answer in a client's history has come, for a chat with `pass_turn_ids`.

The client only names turns. Whether they belong to its chat, and how they have ended, is read here.
"""

from __future__ import annotations

from collections.abc import Mapping

from actonce.facade.status.steps import STEPS_PER_TURN
from actonce.facade.status.turn_share import give_way
from actonce.server.http.call import Call
from actonce.server.http.chats.messages import Origin


async def find_origins(call: Call, conversation: str, named: Mapping[int, str], *, stops: str) -> dict[int, Origin]:
    """Check the turns that a client has named, and return each under the index of its last answer.

    Args:
        named: a task id for some indexes of the history.
        stops: the turn that the new message interrupts, if any.
    """
    origins: dict[str, tuple[int, Origin]] = {}
    last_answers = {task: index for index, task in sorted(named.items())}
    for number, (task, index) in enumerate(sorted(last_answers.items(), key=lambda item: item[1]), 1):
        if number % STEPS_PER_TURN == 0:
            await give_way()
        if task != stops and call.queries.has_answered(conversation, task):
            origins[task] = index, Origin(task)
            continue
        turn = call.queries.chat_turn(task)
        if turn is not None and turn.merged_into is not None:
            turn = call.queries.chat_turn(turn.merged_into)
        if turn is None or turn.conversation != conversation:
            continue
        state = "stopped" if turn.task == stops else turn.state
        if state in ("failed", "stopped"):
            origin = Origin(turn.task, state, has_acted=call.queries.chat_activity(turn.task).has_acted)
        else:
            origin = Origin(turn.task)
        origins[turn.task] = index, origin
    return dict(origins.values())
