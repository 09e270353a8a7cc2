"""Agent memory: the entry types (`entries`) and their join (`state`)."""
