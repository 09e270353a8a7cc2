"""An answer counts only for what was asked. Checks that, where the rules of matching let a rerun go on. Pure.

After a deploy, a changed approval is judged when its answer is there: a no stands, and a yes is asked for again.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b

from actonce.features.replay.approvals.unapproved import Unapproved, Unseen
from actonce.features.replay.contents import digest_of_words, is_amount, values_in, wording
from actonce.features.replay.exact import Exactness
from actonce.features.replay.history import History
from actonce.features.replay.matching import Matcher
from actonce.features.replay.operations import ASK_AGAIN, Answer, Divergence, Operation
from actonce.features.replay.recorded import IN_BRANCH, is_approval, signal_in
from actonce.features.replay.records import ACTIONS, POST, STEP, WAIT, Record

VALUE_CHARS_MIN = 3
"""A shorter value may equal a day or an hour by chance."""
SHOWN_CHARS_MAX = 1000
_WORD = re.compile(r"\w+")


@dataclass(frozen=True, slots=True)
class _Difference:
    """A post before an answered question, as it was sent and as this run would word it."""

    post: Operation
    sent: str
    current: str


@dataclass(frozen=True, slots=True)
class Change:
    """How a deploy has changed the question of an approval."""

    why: str
    may_ask_again: bool
    post: Operation | None = None
    """The question, unless that is an event."""
    is_by_app: bool = False
    """Only the app's version tells it from what differs in every run. Once the answer was acted on, the run goes on."""
    is_firm: bool = True
    """It stops a run that cannot ask again. Otherwise only an action that holds a new value does."""


@dataclass(slots=True)
class _Approval:
    wait: Operation
    question: Operation | None
    """The post that may be sent again."""
    change: Change | None
    compare_event: Callable[[], str]
    """Says how its event has changed; "" if it has not."""
    posts: list[Operation]
    unseen: list[Unseen]
    """What only this run would show in those posts."""
    event_figures: list[str] = field(default_factory=list)
    """The same for its event."""


class Questions:
    """The questions of one rerun."""

    def __init__(self, history: History, matcher: Matcher, exact: Exactness | None, *, may_ask_again: bool) -> None:
        self._history = history
        self._matcher = matcher
        self._exact = exact
        self._may_ask_again = may_ask_again
        self._unapproved = Unapproved()
        self._posts: dict[str, list[Operation]] = defaultdict(list)
        """Branch -> its posts since its last question."""
        self._differing: dict[str, list[Operation]] = {}
        """The label of a question -> the posts before it that were sent with other content."""
        self._asked: set[str] = set()
        """The keys of the posts that a question has followed directly."""
        self._asked_before: dict[Operation, Record] = {}
        """The posts whose own record another question has taken."""
        self._differences: list[_Difference] = []
        self._events: dict[str, Sequence[str]] = {}
        """Signal -> the texts of the approval event that no wait has taken yet."""
        self._approvals: dict[str, _Approval] = {}
        """By label, until they are answered."""
        self._outrun: list[tuple[_Approval, Change]] = []
        """The changed approvals that have lost a `ctx.first`. Their questions are still before the person."""
        self._unused_answer: tuple[Answer, Operation] | None = None
        """An answer and its question, which a deploy has reworded, until an action or a wait follows them."""
        self.answered_otherwise: list[str] = []
        """The keys of such posts whose question was answered."""

    def posted(self, post: Operation) -> None:
        """The run has come to a post."""
        self._posts[post.position.branch].append(post)
        if post.record is None or not post.has_input_of(post.record):
            record = self._matcher.mistaken_for(post)
            if record is not None and record.id in self._asked:
                self._asked_before[post] = record
        if self._matcher.follows_adapted_step(post) and not post.may_differ:
            self._note_difference(post)

    def announced(self, signal: str, texts: Sequence[str]) -> None:
        """The run has emitted an approval event that shows these texts. Any thread."""
        self._events[signal] = texts

    def is_approval(self, signal: str) -> bool:
        """Whether the next wait for this signal would be one for an approval."""
        return is_approval(signal) or signal in self._events

    def begins(self, wait: Operation) -> None:
        """A wait takes its approval event, also in a first run."""
        self._unused_answer = None
        if self._events and (texts := self._events.pop(_signal_of(wait), None)) is not None:
            wait.event = digest_of_words(texts)
            text = "\n".join(map(str, texts)).encode(errors="replace")
            ending = f" {blake2b(text, digest_size=8).hexdigest()}" if len(text) > SHOWN_CHARS_MAX else ""
            wait.shown = text[:SHOWN_CHARS_MAX].decode(errors="ignore") + ending

    def ask(self, wait: Operation) -> bool:
        """The run has come to a wait for an answer. Returns whether it would have worded the question otherwise.

        Raises:
            Divergence: the answer may be to something else than this run has asked.
        """
        posts = self._take_posts(wait)
        if posts and posts[-1] in self._asked_before:
            raise self._matcher.mistake(self._asked_before[posts[-1]])
        self._asked.update(post.id for post in posts[-1:])
        differing = [one for one in posts if one.record and one.record.has_acted and not one.has_input_of(one.record)]
        if is_for_approval(wait):  # `partitions.py` judges these
            differing = [one for one in differing if one.record and not one.record.is_of_other_side]
        self._differing[wait.id] = differing
        question = self._question_among(posts, wait) if is_for_approval(wait) else None
        change = None
        for post, why in self._changes(wait, posts, differing):
            if post is None or post is not question:
                raise Divergence(why)
            self._matcher.excuse(post)
            change = change or Change(why, may_ask_again=True, post=post)
        if wait.record is None or not wait.record.has_outcome:
            self._differences = [one for one in self._differences if one.post.position.branch != wait.position.branch]
            self._check_no_open_question(wait)
        inexact = self._exact.asked(_shown(posts, wait), is_approval=is_for_approval(wait)) if self._exact else []
        if is_for_approval(wait):
            self._unapproved.asked(wait, posts)
            approval = _Approval(wait, question, change, lambda: self._compare_events(wait), posts, [])
            self._approvals[wait.id] = approval
            self._carry_over_change(approval)
            self._compare_figures(approval, differing)
            for post in inexact:
                _add_change(approval, post, _other_answer(wait, post, "this run would ask something else"))
        return bool(differing)

    def _carry_over_change(self, approval: _Approval) -> None:
        """A loop may wait again without asking again. A yes is then one to the earlier question."""
        for earlier, change in list(self._outrun):
            if not approval.wait.has_statement_of(earlier.wait):
                continue
            self._outrun.remove((earlier, change))
            asks_again = any(post.has_statement_of(old) for post in approval.posts for old in earlier.posts[-1:])
            if not (asks_again or approval.wait.event):
                approval.change = Change(change.why, may_ask_again=False, is_firm=change.is_firm)
                approval.posts = [*approval.posts, *earlier.posts]

    def _take_posts(self, wait: Operation) -> list[Operation]:
        branches = (branch for branch, posts in self._posts.items() if posts[-1].id == wait.position.after)
        return self._posts.pop(next(branches, wait.position.branch), [])

    def _question_among(self, posts: list[Operation], wait: Operation) -> Operation | None:
        """The post that may be sent again. In the default mode, it must be the only one since a step or a wait."""
        if not posts or (self._exact is None and any(one.round == posts[-1].round for one in posts[:-1])):
            return None
        post = posts[-1]
        is_last = all(one is None or one.position.after == post.id for one in (wait, wait.record))
        record = post.record
        was_asked = record is not None and record.has_acted and (wait.record or post.has_statement_of(record))
        return post if is_last and was_asked and self._may_renew(record, wait) else None

    def _may_renew(self, record: Record | None, wait: Operation) -> bool:
        """Whether it may be asked again. Without a deploy that happens once, since it may differ in every run."""
        is_first_time = self._is_exact(record) and wait.id not in self._history.recorded.released
        return self._may_ask_again and (is_first_time or self._matcher.is_deployed(record))

    def _is_exact(self, record: Record | None) -> bool:
        return self._exact is not None and record is not None and self._exact.judges(record)

    def _changes(
        self, wait: Operation, posts: list[Operation], differing: list[Operation]
    ) -> Iterator[tuple[Operation | None, str]]:
        """Why an answer cannot count, each time with the post that would have to be sent again."""
        matcher = self._matcher
        for post in differing:
            record = post.record
            assert record is not None
            is_same_run = (record.version, record.attempt) == (post.version, post.attempt)
            may_be_redone = not is_same_run or record.is_provisional or matcher.is_waived(record)
            if (may_be_redone or matcher.adapts) and post.newest > record.ran and not record.handles_error:
                yield post, _other_answer(wait, post, "its content has changed with a step that ran again")
            if post is posts[-1] and (record in matcher.unconfirmed or matcher.is_other_member(post, record)):
                may_be_added = record in matcher.unconfirmed
                yield None if may_be_added else post, _other_answer(wait, post, "the handler now asks something else")
            if post is posts[-1] and matcher.shows_other_data(post, only_amounts=not is_for_approval(wait)):
                yield post, _other_answer(wait, post, "the edited code would show other data")
        if wait.record is not None and wait.record.has_outcome:
            yield from self._replacements(wait, wait.record, posts)

    def _replacements(
        self, wait: Operation, own: Record, posts: list[Operation]
    ) -> Iterator[tuple[Operation | None, str]]:
        has_later_post = any(post.record is None or post.record.began > own.began for post in posts)
        for record in self._matcher.unused:
            if record.began > own.began:
                return
            if record.sealed_by is own and record.is_binding:
                if record.group.type == POST and record.id == own.position.after and has_later_post:
                    yield None, _other_answer(wait, record, "another post has taken its place")
                if record.group.type == STEP and not record.has_key and wait.newest > own.ran:
                    why = f"{wait.id!r} was recorded after step {record.id!r}, which a new step replaces: {ASK_AGAIN}"
                    yield posts[-1] if posts else None, why

    def _compare_figures(self, approval: _Approval, differing: list[Operation]) -> None:
        """After a deploy, compare the posts that the person may have read: those beside the last, or to its sink."""
        wait = approval.wait
        for post in differing:
            last = approval.posts[-1]
            is_shown = post.round == last.round or post.group.target == last.group.target
            is_compared = is_shown and self._matcher.is_deployed(post.record)
            if is_compared and (figures := self._history.changed_figures(post)) is not None:
                why = _other_answer(wait, post, "the deployed code would show other numbers")
                approval.unseen.append(Unseen(wait, post, why, figures))
                is_firm = wait.position.after == post.id and (not figures or any(map(is_amount, figures)))
                if is_firm or post is approval.question:
                    _add_change(approval, post, why, is_firm=is_firm)

    def _check_no_open_question(self, wait: Operation) -> None:
        """Edited code asks before it has come to an older question, whose answer this wait would take."""
        for record in self._matcher.unexplained():
            is_rival = record.group.target.removesuffix(IN_BRANCH) == wait.group.target.removesuffix(IN_BRANCH)
            is_open = is_rival or (record.group.type == POST and record.sealed_by is None)
            if is_open and not record.is_legacy and record.version != wait.version and not record.handles_error:
                cure = (
                    ASK_AGAIN if record.is_question else f"roll back, or use `actonce dead retry --repeat {record.id}`"
                )
                raise Divergence(f"{wait.id!r} could take the answer to {record.id!r}, which comes later: {cure}")

    # Approvals after a deploy

    def compare_event_by(self, label: str, compare: Callable[[], str]) -> bool:
        """A chat records its questions itself. Returns whether this wait's question is to be compared."""
        approval = self._approvals.get(label)
        if approval is None or not self._is_compared(approval.wait):
            return False
        approval.compare_event = compare
        return True

    def _is_compared(self, wait: Operation) -> bool:
        record = wait.record
        return (
            record is not None and record.has_outcome and (self._matcher.is_deployed(record) or self._is_exact(record))
        )

    def _compare_events(self, wait: Operation) -> str:
        """A rerun lacks an event that a finished step has emitted."""
        record = wait.record
        if record is None or not (record.event and wait.event):
            return ""
        is_other_text = bool(record.shown) and record.shown != wait.shown
        has_other_figures = is_other_text and self._new_figures(wait, record.shown, wait.shown) is not None
        if record.event != wait.event or has_other_figures or (is_other_text and self._is_exact(record)):
            return f"{wait.id!r} would take an answer to an approval event that this run changes: {ASK_AGAIN}"
        return ""

    def says_more(self, label: str, said: str, current: str) -> bool:
        """Whether the text that a chat streams before an approval has a new figure; in an exact agent, a new word.

        A rerun lacks what finished steps have said, so text that is missing does not count.
        """
        wait = self._approvals[label].wait
        is_new_line = not wait.event and current.rstrip().rpartition("\n")[2] not in said
        is_reworded = is_new_line or not set(_WORD.findall(current)) <= set(_WORD.findall(said))
        return bool(self._new_figures(wait, said, current)) or (is_reworded and self._is_exact(wait.record))

    def _new_figures(self, wait: Operation, sent: str, current: str) -> list[str] | None:
        assert wait.record is not None
        figures = self._history.clock_since(wait.record.ran).changed_figures([sent], [current])
        self._approvals[wait.id].event_figures += figures or []
        return figures

    def open_changes(self) -> Iterator[Change]:
        """Those of the approvals that the run waits for."""
        changes = filter(None, map(self._change_of, list(self._approvals.values())))
        return (one for one in changes if one.may_ask_again or one.is_firm)

    def unseen(self) -> list[Unseen]:
        """The changes with which the run goes on, but that may stop a later action."""
        return [*(one for approval in self._approvals.values() for one in approval.unseen), *self._unapproved]

    def _change_of(self, approval: _Approval) -> Change | None:
        if approval.change is not None or not self._is_compared(approval.wait):
            return approval.change
        why = approval.compare_event()
        return (
            Change(why, may_ask_again=self._may_renew(approval.wait.record, approval.wait), is_by_app=True)
            if why
            else None
        )

    def _unseen_of(self, approval: _Approval, change: Change | None) -> list[Unseen]:
        """What this run would show for an approval, and the person has not seen."""
        unseen = list(approval.unseen)
        if change is not None and approval.event_figures:
            unseen.append(Unseen(approval.wait, None, change.why, approval.event_figures))
        if change is not None and self._is_exact(approval.wait.record):
            unseen.append(Unseen(approval.wait, change.post, change.why, None))
        return unseen

    def stands(self, label: str) -> bool:
        """The wait with this label has timed out, or has got a no. Returns whether that overrides a change."""
        approval = self._approvals.get(label)
        if approval is None:
            return False
        change = self._change_of(approval)
        self._unapproved.not_granted(self._unseen_of(approval, change))
        del self._approvals[label]
        return change is not None

    def outrun(self, label: str) -> None:
        """Another part of a `ctx.first` has won against the approval with this label. Call it before `stands`."""
        approval = self._approvals.get(label)
        if approval is not None and (change := self._change_of(approval)) is not None:
            self._outrun.append((approval, change))

    def answered(self, answer: Answer) -> None:
        """The handler is about to get this answer.

        Raises:
            Divergence: a deploy has changed the question, which is asked again if that is possible.
        """
        label = answer.labels[0]
        differing = self._differing.pop(label, [])
        approval = self._approvals.get(label)
        if approval is not None:
            change = self._change_of(approval)
            if change is not None:
                self._check_change(change, answer)
            unchanged = (post for post in approval.posts if post not in differing)
            seen = [value for post in unchanged for value in post.values] + ([] if change else [approval.wait.shown])
            self._unapproved.granted(self._unseen_of(approval, change), seen)
            self._differences = [replace(one, sent=one.sent + wording(seen)) for one in self._differences]
            del self._approvals[label]
        for post in differing:
            self.answered_otherwise.append(post.id)
            if self._note_difference(post) and approval is not None and post is approval.question:
                self._unused_answer = (answer, post)

    def _check_change(self, change: Change, answer: Answer) -> None:
        """Raise `Divergence` to ask again or to stop, unless the run may go on as far as no action relies on it."""
        done = (one for one in self._records_after(answer) if one.has_acted and one.group.type in ACTIONS)
        was_acted_on = any(change.post is None or one.group[:2] != change.post.group[:2] for one in done)
        if change.may_ask_again and (asking := self._asking_again(answer, change.post)) is not None:
            raise asking
        if not change.is_by_app or (change.is_firm and not was_acted_on):
            raise Divergence(change.why)

    def _note_difference(self, post: Operation) -> bool:
        """Keep both wordings of a post for `check_action`. False if the sent one is not at hand."""
        intent = self._history.intent_of(post.id)
        if intent is None or not (sent := wording(values_in(intent.body))).strip():
            return False
        clock = self._history.clock_since((intent.epoch, intent.stamp))
        current = clock.set_back(values_in(intent.body), values_in(post.body))
        self._differences.append(_Difference(post, sent, wording(current)))
        return True

    def _records_after(self, answer: Answer) -> list[Record]:
        answered = self._history.end_of(answer.labels[-1])
        return [one for one in self._history.records.values() if one.began > answered]

    def _asking_again(self, answer: Answer, post: Operation | None) -> Divergence | None:
        """What starts the handler again without this answer. None if an action or a wait has followed that."""
        if any(one.has_acted or one.group.type == WAIT for one in self._records_after(answer)):
            return None
        void = answer._replace(posts=[] if post is None else [self._history.current_key(post.id)])
        return Divergence(f"a deploy has changed the question of {answer.labels[0]!r}", voids=void, is_accepted=True)

    def check_action(self, action: Operation) -> None:
        """
        Raises:
            Divergence: it holds a value that this run has put into a question, and that the sent one lacks.
        """
        unused = self._unused_answer
        self._unused_answer = None
        if action.record is None or not action.record.has_acted:
            self._unapproved.check(action)
        for one in self._differences:
            for value in action.values if action.group[:2] != one.post.group[:2] else ():
                words = wording([value])
                if len(words.strip()) >= VALUE_CHARS_MIN and words in one.current and words not in one.sent:
                    asking = self._asking_again(*unused) if unused and unused[1] is one.post else None
                    raise asking or Divergence(
                        f"{action.group} has a value that the answered post {one.post.id!r} did not show: compute it "
                        f"in a step, or with ctx.now; {ASK_AGAIN}"
                    )


def is_for_approval(wait: Operation) -> bool:
    """Whether the name of its signal, or an approval event, makes a wait one for an approval."""
    return wait.is_approval or (wait.record is not None and bool(wait.record.event))


def _signal_of(wait: Record) -> str:
    return signal_in(wait.group.target)


def _shown(posts: list[Operation], wait: Operation) -> list[Operation]:
    """The posts that make up a question: those directly before its wait, or else an approval's last ones."""
    is_by_posts = is_for_approval(wait) and not wait.event
    its_round = posts[-1].round if posts and is_by_posts else wait.round
    return [one for one in posts if one.round == its_round and (one is posts[-1] or not one.may_differ)]


def _add_change(approval: _Approval, post: Operation, why: str, *, is_firm: bool = True) -> None:
    """A post that cannot be sent again outweighs the question."""
    known = approval.change
    is_question = post is approval.question
    if known is None or not is_question or not known.is_firm:
        is_by_app = known is None or known.is_by_app
        approval.change = Change(why, may_ask_again=is_question, post=post, is_by_app=is_by_app, is_firm=is_firm)


def _other_answer(wait: Operation, post: Record, why: str) -> str:
    cure = ASK_AGAIN if wait.record is not None else f"`actonce dead retry --repeat {post.id}` asks again"
    return f"{wait.id!r} would take an answer to {post.id!r} as it was sent, but {why}: {cure}"
