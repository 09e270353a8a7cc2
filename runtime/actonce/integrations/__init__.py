"""Adapters for agent frameworks. Each needs an extra, and uses only the public API and `adapter_api.py`."""
