"""Names the lines of a handler that a replay would get wrong, in `actonce dev` and in strict tests.

Production has only `stray_writes.py`.
"""
