"""Test an agent in process, on a virtual clock. Under pytest, the fixture `run_agent` makes a `Harness`."""

from actonce.testing.exploration import explore
from actonce.testing.harness import Harness
from actonce.testing.sinks import Post
from actonce.testing.tasks import Task

__all__ = ["Harness", "Post", "Task", "explore"]
