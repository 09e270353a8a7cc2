"""Kinds that are served as chats: their events, and the questions that their turns ask."""
