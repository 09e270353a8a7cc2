"""Talks to a bot in a chat, and reads its answers."""

from actonce.channels import Message


def say(bot, text, *, kind="telegram", sender="8", **fields):
    return bot.submit(kind, Message(id=text, chat="7", sender=sender, text=text, **fields))


def texts(bot, kind="telegram"):
    return [post["text"] for post in bot.posts(kind) if str(post["chat"]) == "7"]
