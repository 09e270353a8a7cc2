"""A real replica: threads, clocks, the process table and the HTTP API."""
