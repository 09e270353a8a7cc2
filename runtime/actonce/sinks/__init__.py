"""The built-in sinks, and the contract tests that every sink must pass."""
