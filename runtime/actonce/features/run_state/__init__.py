"""Records what a framework's calls change in the state of a run, such as `deps`, for a replay that skips them."""
