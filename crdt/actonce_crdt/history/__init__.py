"""One history for a guarded task: the entry types (`entries`), what a seal leaves out (`seals`), and `proposals`."""
