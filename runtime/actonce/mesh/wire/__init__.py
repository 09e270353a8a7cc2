"""Messages between replicas and their encoding."""
