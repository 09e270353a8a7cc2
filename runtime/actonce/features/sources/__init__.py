"""Sources of tasks: schedules, polls, listeners and followed files."""
