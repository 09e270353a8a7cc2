"""The code that runs on the handler loop, beside the user's handler. It reaches the engine through `services.py`."""
