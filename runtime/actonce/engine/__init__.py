"""The engine of one replica, its wiring, and the context that handlers receive."""
