"""Memory in a replay: which of its reads get the value that the first run saw, and which the current one."""
