"""A task as the program around a `Replica` sees it."""

from actonce.client.operations import TaskOperations


class Handle(TaskOperations):
    """A submitted task. Its `id` is valid on every replica: `replica.handle(id)` finds it again."""
