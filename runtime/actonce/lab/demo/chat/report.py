"""The results of the chat demo, counted from what reached the feed and the services. No replica is asked."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from actonce.lab.demo.chat.protocol import HISTORY_TURNS, PROMPT_CHARS_MAX, Caller
from actonce.lab.demo.chat.script import by_chat
from actonce.lab.demo.chat.services import Call, Refund
from actonce.lab.demo.messages import Message
from actonce.lab.demo.report import Report


@dataclass(frozen=True)  # with slots, super() would not work
class ChatReport(Report):
    """A `Report` of conversations. Its `doubled` includes repeated requests for approval."""

    out_of_order: int
    """Turns that were answered after a later one, or whose model call had an incomplete or reordered history."""
    steps_repeated: int
    """Calls of a step that had finished."""
    steps_interrupted: int
    """Calls of a step whose earlier call had failed, or was under way when its replica died or froze."""
    conversations: int
    model: str
    model_calls: int
    tool_calls: int
    approvals: int
    """Requests for approval, granted or not."""
    refunds: int
    refunds_wrong: int
    """Refunds that were paid twice, paid without approval, or approved and not paid."""
    habits_wrong: int = 0
    """1 if the merge, the stop and the reminder did not get one answer each."""

    @property
    def fault(self) -> str | None:
        """See `Report`."""
        counts = (
            (self.out_of_order, "turns were out of order"),
            (self.steps_repeated, "finished steps ran again"),
            (self.refunds_wrong, "the refunds do not match the approvals"),
            (self.habits_wrong, "the merge, the stop and the reminder did not get one answer each"),
        )
        return super().fault or next((sentence for count, sentence in counts if count), None)

    def rows(self) -> list[tuple[str, str]]:
        """The rows of the printed table."""
        plain = super().rows()
        after_counts = [name for name, _ in plain].index("doubled") + 1
        return [
            ("model", self.model),
            ("conversations", f"{self.conversations:,}"),
            *plain[:after_counts],
            ("out of order", f"{self.out_of_order:,}"),
            ("finished steps repeated", f"{self.steps_repeated:,}"),
            ("interrupted steps rerun", f"{self.steps_interrupted:,}"),
            ("calls", f"{self.model_calls:,} to the model, {self.tool_calls:,} to tools"),
            ("approvals", f"{self.approvals:,} asked, {self.refunds:,} refunds paid, {self.refunds_wrong:,} wrong"),
            *plain[after_counts:],
        ]

    def meanings(self) -> list[tuple[str, str]]:
        """See `Report`. They are in the order of the rows."""
        meanings = dict(super().meanings()) | {
            "out of order": "Turns that were answered after a later one, or with an incomplete or reordered history. "
            "This must be 0.",
            "finished steps repeated": "Calls that ran again after their turn had made a later call or post. This must "
            "be 0.",
            "interrupted steps rerun": "Calls that ran again because they had failed, or their replica had died or "
            "frozen. This is expected.",
            "approvals": "A refund is wrong if it was paid twice, paid without approval, or approved and not paid. "
            "None may be wrong. The shop pays once for each idempotency key, as payment APIs do.",
        }
        return [(name, meanings[name]) for name, _ in self.rows() if name in meanings]


def find_out_of_order(messages: Sequence[Message], posts: Sequence[dict[str, Any]], calls: Iterable[Call]) -> set[str]:
    """The ids of the turns that `ChatReport.out_of_order` counts. `posts` are those of the feed, oldest first."""
    arrivals: dict[str, int] = {}
    for place, post in enumerate(posts):
        arrivals.setdefault(post["body"]["to"], place)
    shown = defaultdict(set)
    for call in calls:
        turn_id = call.caller.turn
        # A call after the answer, as from a replica that was frozen, has no bearing on it.
        if call.path == "/model" and turn_id in arrivals and call.at <= posts[arrivals[turn_id]]["at"]:
            shown[turn_id].add(call.said)
    wrong = set()
    for turns in by_chat(messages).values():
        answered = [turn for turn in turns if turn.id in arrivals]  # the others count as lost, and leave no history
        texts = [turn.payload["text"][:PROMPT_CHARS_MAX] for turn in answered]
        first_later_arrival = len(posts)
        for number, turn in reversed(list(enumerate(answered))):
            history = tuple(texts[max(0, number - HISTORY_TURNS) : number + 1])
            if arrivals[turn.id] > first_later_arrival or shown[turn.id] - {history}:
                wrong.add(turn.id)
            first_later_arrival = min(first_later_arrival, arrivals[turn.id])
    return wrong


def as_progress(post: Mapping[str, Any]) -> Call:
    """An answer or a request for approval, as proof that the steps before it had finished."""
    body = post["body"]
    turn = body["to"] if "to" in body else body["turn"]
    return Call(path="/posts", caller=Caller(turn=turn, step=body["after_steps"], fence=post["fence"]), at=post["at"])


def find_reruns(calls: Iterable[Call]) -> tuple[list[Call], list[Call]]:
    """The calls that ran a step again: (after it had finished, after it was interrupted).

    A handler goes on only once its step is stored, so a later call or post of the turn proves that the step had
    finished. A call with a lower fence than that proof comes from a replica that was frozen inside the step, and has
    been replaced since: there the step was interrupted.
    """
    earlier: defaultdict[str, list[Call]] = defaultdict(list)
    repeated = []
    interrupted = []
    for call in sorted(calls, key=lambda call: call.at):
        caller = call.caller
        before = earlier[caller.turn]
        if call.path != "/posts":
            if any(one.caller.step > caller.step and one.caller.fence <= caller.fence for one in before):
                repeated.append(call)
            elif any(one.caller.step == caller.step and one.path == call.path for one in before):
                interrupted.append(call)
        before.append(call)
    return repeated, interrupted


def count_wrong_refunds(decisions: Mapping[tuple[str, str], bool], refunds: Iterable[Refund]) -> int:
    """See `ChatReport.refunds_wrong`."""
    due = Counter(request for request, is_approved in decisions.items() if is_approved)
    paid = Counter((refund.turn, refund.approval) for refund in refunds)
    return (paid - due).total() + (due - paid).total()
