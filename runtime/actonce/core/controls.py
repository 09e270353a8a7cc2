"""Keeps control sequences in quoted text away from terminals, and keys and users' input out of the log."""

from __future__ import annotations

import logging
import re

from actonce.core.errors import storable
from actonce.core.quoted_inputs import mask_quoted_inputs

_LOGGERS_OF_LATE_IMPORTS = ("actonce.chats", "actonce.langgraph", "actonce.matrix", "actonce.sinks", "actonce.sources")
"""A handler may import their modules only after the replica has started."""
_STYLE = re.compile(r"(\x1b\[[0-9;:]*m)")
_LONE_RETURN = re.compile(r"\r(?!\n)")
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")
"""C0 and C1 controls, bidirectional embeddings, overrides and isolates, and lone surrogates, which can encode C1."""


def escape_controls(text: str) -> str:
    """Make text inert for a terminal. Tabs and line breaks stay, and colours are dropped.

    Other controls become `\\uXXXX`. That is JSON's own notation, so JSON stays valid and keeps its value.
    """
    text = _LONE_RETURN.sub("\n", _STYLE.sub("", text))
    return _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def escape_all_but_styles(text: str) -> str:
    """Like `escape_controls`, but colours and other text styles stay."""
    return "".join(part if index % 2 else escape_controls(part) for index, part in enumerate(_STYLE.split(text)))


def guard_loggers() -> None:
    """Escape and mask the records of Actonce's own loggers, for whichever handlers the program has installed."""
    for name in _LOGGERS_OF_LATE_IMPORTS:
        logging.getLogger(name)
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == "actonce" and isinstance(logger, logging.Logger):
            logger.addFilter(_escape_record)


def _escape_record(record: logging.LogRecord) -> bool:
    """Change a record only if it needs it: error trackers group records by their format string."""
    try:
        message = record.getMessage()
    except Exception:
        return True  # the handler fails in the same way, and reports it
    escaped = _loggable(message)
    if escaped != message:
        record.msg = escaped
        record.args = ()
    if record.exc_info:
        text = record.exc_text or logging.Formatter().formatException(record.exc_info)
        record.exc_text = _loggable(text)
    return True


def _loggable(text: str) -> str:
    return storable(mask_quoted_inputs(escape_controls(text)))
