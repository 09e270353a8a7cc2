"""The declaration of a kind that is served as a chat."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any, Literal

from actonce.core.errors import ConfigError
from actonce.core.values.annotations import signature

_HEADER_NAME = re.compile(r"[A-Za-z0-9_-]{1,100}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChatSpec:
    """See `Agent.chat`."""

    kind: str
    payload: Callable[[str, str], object] | None
    text: Callable[[Any], str | None] | None
    answer: Callable[[Any], str | None] | None
    event: Callable[[Any], object] | None
    approvals: bool
    conversation_header: str
    key_header: str
    history: Literal["agent", "client"] = "agent"
    stop_on_close: bool | None = None
    show_errors: bool = False
    pass_file_urls: bool = False
    manage: bool = False
    show_reasoning: bool = False
    pass_turn_ids: bool = False
    pass_page_data: bool = False
    interrupt_approvals: bool = False

    def __post_init__(self) -> None:
        _check_function("payload", self.payload, "conversation", "text")
        _check_function("text", self.text, "payload")
        _check_function("answer", self.answer, "result")
        _check_function("event", self.event, "event")
        _check_header(self.conversation_header)
        _check_header(self.key_header)
        if self.history not in ("agent", "client"):
            raise ConfigError(f"history={self.history!r}: say who keeps it, 'agent' or 'client'")
        if self.history == "client" and (self.payload is not None or self.text is not None):
            raise ConfigError("history='client' needs the default payload, for its 'messages': drop payload= and text=")
        if self.pass_turn_ids and self.history != "client":
            raise ConfigError("pass_turn_ids adds to the payload's 'messages': use history='client', or drop it")
        if self.pass_page_data and self.payload is not None:
            raise ConfigError("pass_page_data needs the default payload, for its 'page': drop payload=")
        if not isinstance(self.stop_on_close, bool | None):
            raise ConfigError(f"stop_on_close={self.stop_on_close!r}: use True, False or None")
        for option in fields(self):
            if option.default is False and not isinstance(value := getattr(self, option.name), bool):
                raise ConfigError(f"{option.name}={value!r}: use True or False")


def _check_header(header: object) -> None:
    if not isinstance(header, str) or not _HEADER_NAME.fullmatch(header):
        raise ConfigError(f"{header!r} is not the name of a header, such as 'X-Chat-Id'")


def _check_function(option: str, function: object, *parameters: str) -> None:
    if function is None:
        return
    advice = f"use a sync function, such as lambda {', '.join(parameters)}: ..."
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise ConfigError(f"{option}={function!r}: {advice}")
    try:
        signature(function).bind(*parameters)
    except TypeError as error:
        raise ConfigError(f"{option}={function!r}: {error}; {advice}") from None
    except ValueError, NameError, AttributeError:
        pass  # a builtin such as `str` has no signature
