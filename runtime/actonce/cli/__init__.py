"""The command line. Apart from `run`, commands reach a replica through its HTTP API, as any program can."""

from actonce.cli.main import main

__all__ = ["main"]
