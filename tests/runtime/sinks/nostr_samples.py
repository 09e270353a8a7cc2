"""The key and the time of the Nostr events in these tests."""

SECRET = "1" * 64
AT = 1_700_000_000.0
