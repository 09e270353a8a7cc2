"""Agent memory: the entry types (`entries`) and their joins (`state`, `clears`)."""
