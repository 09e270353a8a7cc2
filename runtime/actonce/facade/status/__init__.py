"""The reports with which a replica describes itself: status, health warnings, listings and wait reasons.

All of them only read. They run on the engine thread, so a long one is a generator that yields often: see `steps.py`. A
task is *resident* while its entries are in RAM, and otherwise it has a *row* in the archive on disk. `reporting.py`
builds the overview, and `results.py` has the types of most results.
"""
