"""What the user reads where the model gives no whole answer."""

CUT = "*The answer ends here, because it has reached the model's length limit.*"
EMPTY = "*The model gave no answer. Please try again.*"
FILTERED = "*The model's provider has withheld the rest of this answer.*"
LIMITS = ("*You have reached your daily limit.", "*The assistant has reached its daily limit.")
"""How the notices for `QuotaSpent` begin."""
NOT_SET_UP = "*The assistant cannot use its model. Its operator must check the key, the credit and the model's name.*"
PARTLY_DONE = "A part of what you asked for may have been done."
"""In place of `TOOLS_RAN` in a messenger, which shows no tool calls."""
REFUSED = "*The model's provider has refused this message.*"
TOO_LONG = "*This is too long for the model. Please send a shorter message.*"
TOOLS_RAN = "*The tool calls above have already run.*"
UNFINISHED = "*I could not finish that.*"
_INVITATIONS = (" Please try again.", " Please send a shorter message.")


def after_tools(notice: str) -> str:
    """Return a notice without its request for another message, which would make the tools act a second time."""
    for invitation in _INVITATIONS:
        notice = notice.replace(invitation, "")
    return notice


def plain(notice: str) -> str:
    """Return a notice without its Markdown, which a messenger would show as it is."""
    return notice.strip("*")


def for_messenger(notice: str, *, has_called_tools: bool) -> str:
    """Word a notice for a chat that shows only plain text."""
    if has_called_tools:
        return f"{plain(notice)} {PARTLY_DONE}".lstrip()
    return plain(notice)
