"""Quota permits: the entry types (`entries`) and their join (`state`)."""
