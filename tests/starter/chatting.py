"""Sends messages to the starter's bot in a harness, with the history that the chat routes would give it."""


class Chat:
    def __init__(self, bot, name="lunch"):
        self.bot = bot
        self.name = name
        self.messages = []

    def send(self, content, **fields):
        """Return the turn."""
        self.messages.append({"role": "user", "content": content})
        return self.bot.submit("reply", {"chat": self.name, "text": "", "messages": self.messages, **fields})

    def say(self, content, **fields):
        """Return the answer, and add it to the history."""
        turn = self.send(content, **fields)
        self.messages.append({"role": "assistant", "content": turn.result(), "turn": turn.id})
        return turn.result()


def events_of(turn, kind):
    return [event for event in turn.events() if isinstance(event, dict) and event["type"] == kind]
