"""Who waits for whom: holds each reply and each act back until the entries behind it are replicated enough.

`progress.py` says what the peers have. The other modules each keep a queue of those who wait for that:

| Module | Who waits |
|---|---|
| `acknowledgements.py` | A caller, until the death of one replica cannot lose its request |
| `confirmed.py` | A command that must be in order with those that other replicas take |
| `barrier.py` | A run, before it begins, finishes a step or sends an effect |
| `commits.py`, `sealing.py` | A guarded run, before it publishes entries or continues the run of another process |

`minority.py` says when waiting is in vain. `runtime/docs/internals/protocol.md` says who waits for whom.
"""
