"""Control commands: the entry types (`entries`) and their join (`state`)."""
