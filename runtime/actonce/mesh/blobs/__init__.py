"""Replication of large values. `service.Blobs` is the entry point; docs/internals/blobs.md has the design."""
