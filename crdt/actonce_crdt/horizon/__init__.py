"""Compaction watermarks: the entry types (`entries`) and their join (`state`)."""
