"""Errors, settings, ownership rules and the protocols that all other packages share."""
