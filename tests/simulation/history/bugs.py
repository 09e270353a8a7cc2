"""A planted bug that the scripted tests, the search and `explore` must each catch."""

from functools import partial

from actonce.tasks.commands import TaskCommands


def answer_before_the_cancellation_is_stored(patch):
    """The answer waits for the clock at the time of the write. That is too early if the entry is only proposed."""
    write_cancellation = TaskCommands.write_cancellation

    def hasty(self, task):
        answer = write_cancellation(self, task)
        if self.ledger.task(task).done is not None:
            return answer
        clock = self.ledger.next_clock
        return lambda reply: self.acknowledgements.when_kept(clock, partial(self.answers.answer, task, reply))

    patch.setattr(TaskCommands, "write_cancellation", hasty)
