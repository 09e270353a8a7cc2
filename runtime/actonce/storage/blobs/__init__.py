"""Large values on disk: the files, the threads that serve the engine, and garbage collection."""
