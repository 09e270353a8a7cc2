"""Tells apart the waits for an approval that one run has open at the same time under one name. Pure.

After one post, `gather(ctx.wait_for("approval"), ctx.wait_for("approval"))` collects two answers to one question. In
`gather(ask(5), ask(9000))`, each branch posts and then waits, so there are two. The stored entries do not show this
difference, and one wait may begin before the other is recorded. So the run notes which operation each wait follows.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from actonce.features.waits.terms import Terms


@dataclass(slots=True, eq=False)
class OpenQuestion:
    """A question for which at least one wait is under way."""

    after: object
    """The operation that its waits follow."""
    is_beside_other: bool
    """Another question of its name was open when it was asked, so it is not the first."""
    waits: int = 0
    recorded: Terms | None = None
    """The terms of one of its waits, once that has begun."""


class OpenQuestions:
    """Those of one run."""

    def __init__(self) -> None:
        self._by_name: dict[str, list[OpenQuestion]] = defaultdict(list)
        self.asked_in_parallel: set[str] = set()
        """The names that several questions have had at once. A later wait cannot tell which of them it takes up."""

    @contextmanager
    def waiting(self, name: str, *, after: object, asks_anew: bool) -> Iterator[OpenQuestion]:
        """The block in which a wait is under way. It joins an open question that follows the same operation."""
        questions = self._by_name[name]
        question = None if asks_anew else next((one for one in questions if one.after == after), None)
        if question is None:
            question = OpenQuestion(after, is_beside_other=bool(questions))
            questions.append(question)
        if question.is_beside_other:
            self.asked_in_parallel.add(name)
        question.waits += 1
        try:
            yield question
        finally:
            question.waits -= 1
            if not question.waits:
                questions.remove(question)
