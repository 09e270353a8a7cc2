"""`actonce bench` and its subcommands."""
