"""The place of a mesh among the cells of its agent."""
