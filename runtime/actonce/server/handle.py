"""A task as the program around a `Replica` sees it."""

from typing import Any

from actonce.client.operations import TaskOperations


class Handle[Result = Any](TaskOperations[Result]):
    """A submitted task. Its `id` is valid on every replica: `replica.handle(id)` finds it again."""
