"""Holds a framework's work to the rule of steps: a saved result goes only to a call with equal input. Pure.

An adapter finds an agent run, a subgraph or a `@task` by its position if no record has its input. Suppose that the
first run has asked about Ann, and that the replay asks only about Bob. He would get her answer. So each such call
records a *statement* of its input, and a call that takes its place must agree with that.

As for a step, the current time may differ, and a deploy may reword a prompt.
"""

from __future__ import annotations

import msgpack

from actonce.features.replay import identity


class StatedInput:
    """The input of one call, in the code that runs now."""

    def __init__(self, input: object, *, code: object, present: tuple[float, float]) -> None:
        """`code` names the version of the app. `present` has the Unix times of the run's start and of the call."""
        self._identity = identity.of_call(StatedInput, (input,), {}, packs=True, present=present)
        self._code = code

    def statement(self) -> bytes:
        """Return what a record keeps of it."""
        readings = self._identity.readings
        packed: bytes = msgpack.packb([self._code, self._identity.digest, readings and readings.mark()])
        return packed

    def agrees_with(self, statement: bytes) -> bool:
        """Whether this call may go on with the work of the call that has left the statement."""
        code, digest, mark = msgpack.unpackb(statement)
        if code != self._code or digest == self._identity.digest:
            return True
        readings = self._identity.readings
        return mark is not None and readings is not None and readings.repeats(mark)
