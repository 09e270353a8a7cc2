"""Tools that exercise the runtime: simulator, benchmarks and demo."""
