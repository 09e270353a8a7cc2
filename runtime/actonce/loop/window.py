"""Shortens a chat until it fits, and until its provider takes it. The stored chat stays whole.

Tool results give way before words do, and a note names the tool calls of the exchanges that are left out. Cuts are
large, and the conversation keeps them. So most requests start like the one before, which providers can cache.
"""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from enum import IntEnum
from typing import Any

from actonce.integrations.past_calls import NOT_FINISHED
from actonce.loop import notices
from actonce.loop.endings import Incomplete
from actonce.loop.history import Exchange, History, calls_of, portable, size, with_text, without_photos
from actonce.loop.stream import Message

CUTS = "cuts of the history"
"""The key of `Cuts` in the conversation."""
OLD_RESULT_CHARS = 240
OLD_ARGUMENTS_CHARS = 1_000
NOTED_CALLS_MAX = 20
NO_RESULT = "(This result is left out. The call may have acted, so do not repeat it unless you are asked to.)"
DROPPED = "(Earlier messages are left out.)"
NO_REQUEST = "(This message is left out.)"


class Form(IntEnum):
    """How much the model reads of an earlier exchange with tool calls. Each form lacks what the one before lacks."""

    WHOLE = 0
    SHORT_RESULTS = 1
    NO_LAST_RESULT = 2
    NO_RESULTS = 3
    ONLY_NAMES = 4


@dataclass(slots=True)
class Cuts:
    """What is left out of a chat, for one model and one size. Exchanges are named as by `History.earlier`."""

    made_for: str
    forms: dict[str, int] = field(default_factory=dict)
    last_dropped: str = ""
    dropped_calls: dict[str, int] = field(default_factory=dict)
    """How often the dropped exchanges have called each tool."""
    noted_calls: list[str] = field(default_factory=list)
    """The latest of those calls, with their results."""
    was_refused: bool = False
    """The last turn needed more cuts. They last only if the next needs them too, since one message may be the cause."""


class Window:
    """The messages that the model gets in one attempt of a turn."""

    def __init__(self, history: History, turn: list[Message], *, chars: int) -> None:
        self._history = history
        self._turn = turn
        self._chars = chars
        self._opening: Exchange = []
        self._room = 0
        """The characters that the new message leaves."""
        self._cuts = Cuts(f"{history.model} {chars}")
        self._earlier: dict[str, Exchange] = {}
        self._to_store: dict[str, Any] | None = None
        self._has_photos = True
        self._has_lost_answered_turns = False
        self._portable_until = 0
        """So many messages of this turn go without their provider's fields."""
        self._portable_tried_at = 0
        self._was_repeated = False

    def load(self) -> None:
        """Read the chat unless that is done, and make it fit. Raises `Incomplete` if not even the new message does."""
        if self._opening:
            return
        self._opening = self._history.opening()
        self._room = self._chars - size(self._opening)
        if self._room < 0:
            raise Incomplete(notices.TOO_LONG)
        conversation = self._history.conversation
        stored = None if conversation is None else conversation.get(CUTS)
        if stored and stored["made_for"] == self._cuts.made_for:
            self._cuts = Cuts(**stored)
        self._read()
        if self._fit() or stored:
            self._to_store = asdict(self._cuts) | {"was_refused": False}

    def messages(self) -> tuple[list[Message], Exchange]:
        """Return the earlier messages, and those of this turn."""
        current = self._opening + self._turn_as_sent()
        earlier = [one for exchange in self._earlier.values() for one in exchange]
        if note := self._note():
            first = earlier or current
            first[0] = with_text(first[0], note)
        if self._has_photos:
            return earlier, current
        return list(map(without_photos, earlier)), list(map(without_photos, current))

    def accept(self) -> None:
        """Note that the provider has taken the messages, after it had refused others."""
        if not self._has_lost_answered_turns or (self._cuts.was_refused and not self._turn):
            self._to_store = asdict(self._cuts) | {"was_refused": False}
        else:
            self._to_store = (self._to_store or asdict(Cuts(self._cuts.made_for))) | {"was_refused": True}

    def remember(self) -> None:
        """Store the turn and the cuts. If a replay has lost the cuts, the next turn makes them again."""
        self._history.remember(self._turn_as_sent())
        conversation = self._history.conversation
        if conversation is not None and self._to_store is not None and conversation.get(CUTS) != self._to_store:
            conversation[CUTS] = self._to_store

    # Each of these makes one change after a refusal, and returns False if it has none left.

    def drop_photos(self) -> bool:
        """Send only text."""
        before = self.messages()
        self._has_photos = False
        return self.messages() != before

    def make_turn_portable(self) -> bool:
        """Try this turn's calls once with new ids and no signatures, since another provider may have made them."""
        is_untried = self._portable_tried_at < len(self._turn)
        self._portable_tried_at = len(self._turn)
        self._portable_until = len(self._turn) if is_untried else 0
        return is_untried

    def reduce_unanswered(self) -> bool:
        """Leave out more of the turns without an answer. No provider has taken their last results yet."""
        keys = [key for key, exchange in self._earlier.items() if _lacks_answer(exchange)]
        return any(self._reduce(keys, form) for form in (Form.NO_LAST_RESULT, Form.NO_RESULTS, Form.ONLY_NAMES))

    def repeat_once(self) -> bool:
        """Change nothing, once, before the model loses answered turns. A gateway's 400 may be a stray one."""
        if self._was_repeated or not self._earlier:
            return False
        self._was_repeated = True
        return True

    def make_plainer(self) -> bool:
        """Leave out more of the earlier tool calls."""
        self._has_lost_answered_turns = True
        return any(self._reduce(self._earlier, form) for form in (Form.SHORT_RESULTS, Form.NO_RESULTS))

    def make_shorter(self) -> bool:
        """Shorten the earlier results, or else leave out the older half, or else the details of the note."""
        if self._reduce(self._earlier, Form.SHORT_RESULTS):
            return True
        self._has_lost_answered_turns = True
        if self._earlier:
            self._drop_down_to((self._size() - size(self._opening + self._turn)) // 2)
            return True
        noted, self._cuts.noted_calls = self._cuts.noted_calls, []
        return bool(noted)

    def _turn_as_sent(self) -> list[Message]:
        start = self._turn[: self._portable_until]
        return [*portable(start, self._history.task), *self._turn[len(start) :]] if start else self._turn

    def _read(self) -> None:
        cuts = self._cuts
        found = []
        for key, exchange in self._history.earlier():
            if key == cuts.last_dropped:
                break
            found.append((key, _reduced(exchange, key, cuts.forms[key]) if key in cuts.forms else exchange))
        else:  # nothing was dropped, or the chat has been edited or cleared since
            cuts.last_dropped, cuts.dropped_calls, cuts.noted_calls = "", {}, []
        self._earlier = dict(reversed(found))
        cuts.forms = {key: form for key, form in cuts.forms.items() if key in self._earlier}

    def _fit(self) -> bool:
        """Make room for many further turns if the chat is too long, and return whether it was."""
        is_full = len(self._earlier) >= self._history.capacity
        if is_full:
            self._drop_down_to(self._size() * 3 // 4)
        if self._size() + len(self._note()) <= self._room:
            return is_full
        keys = list(self._earlier)
        for chosen in (keys[:-1], keys[-1:]):
            self._reduce(chosen, Form.SHORT_RESULTS)
            if self._size() + len(self._note()) <= self._room * 3 // 4:
                return True
        newest = size(self._earlier[keys[-1]]) if keys else 0
        self._drop_down_to(min(max(self._room // 2, newest), self._room))
        while self._cuts.noted_calls and len(self._note()) > (self._room - self._size()) // 4:
            del self._cuts.noted_calls[0]
        return True

    def _size(self) -> int:
        return sum(map(size, self._earlier.values()))

    def _reduce(self, keys: Iterable[str], form: Form) -> bool:
        """Give these exchanges at most this form, and return whether that has changed any."""
        before = dict(self._earlier)
        for key in keys:
            if self._cuts.forms.get(key, Form.WHOLE) < form and any(calls_of(before[key])):
                self._cuts.forms[key] = form.value
                self._earlier[key] = _reduced(before[key], key, form)
        return self._earlier != before

    def _drop_down_to(self, chars: int) -> None:
        cuts = self._cuts
        excess = self._size() - chars
        while self._earlier and excess > 0:
            cuts.last_dropped = next(iter(self._earlier))
            exchange = self._earlier.pop(cuts.last_dropped)
            excess -= size(exchange)
            for call, result in calls_of(exchange):
                name, arguments = call["function"]["name"], call["function"]["arguments"]
                cuts.dropped_calls[name] = cuts.dropped_calls.get(name, 0) + 1
                cuts.noted_calls.append(f"{name} {_ends_of(arguments)}: {_ends_of(result['content'])}")
        del cuts.noted_calls[:-NOTED_CALLS_MAX]

    def _note(self) -> str:
        if not self._cuts.dropped_calls:
            return DROPPED if self._cuts.last_dropped else ""
        counts = f"Earlier messages are left out. Your tool calls in them: {json.dumps(self._cuts.dropped_calls)}."
        latest = json.dumps(self._cuts.noted_calls, ensure_ascii=False)
        return f"({counts} The latest, with the tools' output: {latest})" if self._cuts.noted_calls else f"({counts})"


def _reduced(exchange: Exchange, key: str, form: int) -> Exchange:
    """Return a copy in this form. Calls stay calls: a model would imitate a call that is written as text."""
    reduced = portable(exchange, key)
    for copy, message in zip(reduced, exchange, strict=True):
        if "reasoning_content" in message:  # DeepSeek needs the field
            copy["reasoning_content"] = ""
    for age, (call, result) in enumerate(reversed(list(calls_of(reduced)))):
        is_left_out = form >= (Form.NO_RESULTS if age else Form.NO_LAST_RESULT)
        result["content"] = NO_RESULT if is_left_out else _ends_of(result["content"])
        function = call["function"]
        if form == Form.ONLY_NAMES:
            function["arguments"] = "{}"
            reduced[0]["content"] = NO_REQUEST
        elif len(function["arguments"]) > OLD_ARGUMENTS_CHARS:
            function["arguments"] = json.dumps({"shortened": _ends_of(function["arguments"])}, ensure_ascii=False)
    return reduced


def _ends_of(text: str) -> str:
    kept = OLD_RESULT_CHARS // 2
    return min(text, f"{text[:kept]} (The middle is left out.) {text[-kept:]}", key=len)


def _lacks_answer(exchange: Exchange) -> bool:
    marks = (NOT_FINISHED, notices.TOOLS_RAN, notices.PARTLY_DONE, notices.plain(notices.FILTERED))
    return any(mark in exchange[-1]["content"] for mark in marks)
