"""The turns of conversations: their order, their terms and the limits on their queues."""
