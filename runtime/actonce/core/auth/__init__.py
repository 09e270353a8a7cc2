"""Secrets, tokens, signatures and certificates: how a caller or a replica proves who it is."""
