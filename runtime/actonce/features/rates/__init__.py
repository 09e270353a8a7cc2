"""Counts the starts of tasks under a `rate=`."""
