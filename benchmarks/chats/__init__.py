"""The work of `actonce bench chats` on other systems."""
