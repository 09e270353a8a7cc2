"""The benchmark of many people who chat at once. `benchmarks/chats/` runs the same work on other systems."""
