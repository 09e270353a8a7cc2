"""Tools that run real replicas: the benchmarks and the demos."""
