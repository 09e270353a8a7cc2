"""Notes: what the plain form of a typed value leaves out, and the way back to an equal instance."""
