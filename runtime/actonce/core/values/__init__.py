"""Payloads, results and typed values: their stored form, and the way back from it."""
