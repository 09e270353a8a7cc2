"""Judges a chat by what its user asked for, what the page has shown, and the orders that the shop holds."""

import re
import threading
from dataclasses import dataclass, field
from itertools import pairwise, takewhile

ITEMS = ("coffee", "tea", "sandwich")
OUTCOMES = {"buy": "is ordered", "decline": "nothing was bought", "remind": "The reminder is set", "stop": "Stopped"}
"""What the answer says, for each wish. "stop" asks for a reminder, and clicks Stop while the model thinks."""


@dataclass
class Request:
    """One message. `aim` is the moment of its fault: see `AIMS` in trial.py."""

    number: int
    wish: str
    aim: str
    fault: str = ""
    replica: str | None = None
    """The replica that has last asked the model about it."""
    pause_s: float = 0.0
    is_held: bool = False
    may_go_on: threading.Event = field(default_factory=threading.Event)

    @property
    def item(self):
        return ITEMS[self.number % len(ITEMS)] if self.wish in ("buy", "decline") else None

    @property
    def message(self):
        return f"Request {self.number}: {self.item or 'a reminder'}"

    def pause_at(self, moment):
        """Block the model's thread if the fault is aimed at this moment."""
        if moment == self.aim:
            self.is_held = True
            self.may_go_on.wait()


@dataclass(frozen=True)
class Frame:
    """One rendering of the page. A row is a role, which is "user", "assistant" or "reminder", and a text."""

    rows: list
    at: float = 0.0
    error: str = ""
    is_unavailable: bool = False
    is_busy: bool = False
    is_asking: bool = False

    def answer(self, request):
        """The text between the request's message and the next."""
        if ["user", request.message] not in self.rows:
            return ""
        later = self.rows[self.rows.index(["user", request.message]) + 1 :]
        return " ".join(text for role, text in takewhile(lambda row: row[0] != "user", later) if role == "assistant")

    def has_finished(self, request):
        return not self.is_busy and ("Stopped" if request.wish == "stop" else "Done.") in self.answer(request)

    def reminders(self, request):
        return self.rows.count(["reminder", f"Reminder: {request.message}"])


def frame_faults(frame, requests):
    """What no rendering may show."""
    faults = [f"the page showed an error: {frame.error}"] if frame.error else []
    for request in requests:
        if frame.rows.count(["user", request.message]) > 1 or frame.answer(request).count(OUTCOMES[request.wish]) > 1:
            faults.append(f"{request.message} ({request.fault}): the message or its answer is doubled")
        if frame.reminders(request) > 1:
            faults.append(f"{request.message} ({request.fault}): the reminder is doubled")
    return faults


def final_faults(frame, requests, ordered):
    """`ordered` has the items that the shop holds for the chat's user."""
    faults = frame_faults(frame, requests)
    if [text for role, text in frame.rows if role == "user"] != [request.message for request in requests]:
        faults.append("the chat does not have the user's messages in their order")
    for request in requests:
        if OUTCOMES[request.wish] not in frame.answer(request):
            faults.append(f"{request.message} ({request.fault}): the answer is {frame.answer(request)!r}")
        if bool(frame.reminders(request)) != (request.wish == "remind"):
            problem = "is lost" if request.wish == "remind" else "came after Stop"
            faults.append(f"{request.message} ({request.fault}): the reminder {problem}")
    confirmed = re.findall(r"One (\w+) is ordered", " ".join(text for _, text in frame.rows))
    approved = [request.item for request in requests if request.wish == "buy"]
    if not approved == confirmed == ordered:
        faults.append(f"the user approved {approved}, the chat confirms {confirmed}, and the shop holds {ordered}")
    return faults


def longest_pause(frames, request, since):
    """The longest wait for a change of the answer after `since`. The wait for the user's click does not count."""
    longest = 0.0
    for earlier, frame in pairwise(frames):
        if frame.at <= since:
            continue
        if earlier.is_asking or not earlier.is_busy:
            since = frame.at
        elif frame.answer(request) != earlier.answer(request) or not frame.is_busy:
            longest = max(longest, frame.at - since)
            since = frame.at
    return longest
