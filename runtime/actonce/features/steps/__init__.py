"""Steps: recorded results that a rerun of a handler reuses."""
