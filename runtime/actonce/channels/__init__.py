"""Chat services, each as a source of tasks and a sink for replies."""
