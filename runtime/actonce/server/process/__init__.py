"""Handlers in worker processes, for kinds with `executor="process"`. See docs/internals/isolation.md.

In the replica: `executor`, `pool`, `child`, `attempt`, `exclusive`, `operations`. In the worker: `supervisor`,
`worker`, `link`, `backend`, `memory`, `quota`. In both: `messages`, `errors`, `target`.
"""
