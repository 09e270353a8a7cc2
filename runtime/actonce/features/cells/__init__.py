"""Cells: several meshes that share the hash slots of one agent."""
