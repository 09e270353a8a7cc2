"""Poison tasks, which kill or freeze the process that runs them: finds them, and keeps them from other replicas."""
