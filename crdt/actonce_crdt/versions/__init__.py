"""The mesh version: the entry types (`entries`) and their joins (`state`)."""
