"""Conversations: the memory of each, its deletion and expiry. `tasks/turns/queues.py` orders the turns."""
