"""Membership, gossip, anti-entropy and log compaction."""
