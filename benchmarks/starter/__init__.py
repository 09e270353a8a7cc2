"""The benchmarks of the project that `actonce init --web` writes."""
