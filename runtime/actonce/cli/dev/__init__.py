"""`actonce dev`: the command, its replica processes, and reloading."""
