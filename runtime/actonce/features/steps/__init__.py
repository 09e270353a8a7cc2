"""Steps: runs a function, records its outcome, and returns that outcome in every replay.

This package builds on `replay/`, which matches operations with records, and on `changes/`, which records changed
objects. Neither imports it. `runtime/docs/internals/replay.md` has the rules. Start reading at `api.py`.

A *run* is one call of the handler, and most classes here live for one run. An *attempt* may take several runs, since a
crash or a long wait starts a new run and uses up no attempt.

- The way of a step: `api.py` runs it on the handler loop, `attempt.py` matches it with the task's history, and
  `service.py` records it on the engine thread. `options.py` has `Step`, and `calls.py` the calls that are under way.
- The parts of `attempt.py`: `holding.py` waits for other branches, `pacing.py` times the outcomes, `checks.py` checks a
  run before it acts, `missing_runs.py` does so for agent frameworks, and `divergence.py` makes a mismatch final.
- Calling its function: `functions.py`, `threads.py`, `timeouts.py` and `thread_writes.py`.
- Errors: `errors.py` stores and rebuilds them. `caught.py` and `caught_cancellations.py` replay them.
- Built on steps: `entropy.py` (`ctx.now`, `ctx.uuid` and `ctx.random`), `substeps.py` and `blocks.py`.
- For the adapters of agent frameworks: `numbering.py`, `run_state.py` and `outside_steps.py`.
- For an operator's `actonce dead retry`: `stops.py` shows a conflict, `rulings.py` takes the answer, and `rewinds.py`
  runs steps again.
- For people who read a task's story: `diagnostics.py`, `inputs.py`, `token_counts.py` and `usage_notes.py`.
- For the detector of work outside steps: `watching.py`.
"""
