"""What the server, the command line and the test harness may ask of an engine, and tell it to do.

`queries.py` is the read side, whose reports are built in `status/`. `commands.py` is the write side, and `bulk.py`
applies a command to many tasks. The engine imports none of this, so the protocol can be read without it.
"""
