"""What a user declares: the agent, its task kinds, schedules, sources, quotas and merges."""
