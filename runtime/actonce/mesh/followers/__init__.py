"""Read-only replicas: their overlay links and how entries reach them."""
