"""A long chat and a long tool loop, on Actonce and on durable execution engines."""
