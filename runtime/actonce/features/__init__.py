"""One package for each feature that handlers use. `api.py` runs on the handler loop, the rest on the engine thread."""
