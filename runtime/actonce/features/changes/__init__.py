"""Records what a call changes in the objects that it is given, for a rerun that skips the call."""
