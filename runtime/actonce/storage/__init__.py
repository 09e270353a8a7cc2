"""The replicated state of one replica, kept in step with its journal."""
