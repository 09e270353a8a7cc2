"""Agent memory: registers, counters, sets, maps, lists and texts, and merges of conflicts."""
