"""Parallel work in a replay: the handler's asyncio tasks, the order of their results, and their time limits."""
