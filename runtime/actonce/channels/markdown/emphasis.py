"""Decides which `*`, `_` and `~~` are emphasis. Any that may be an operator, a wildcard or part of a name stays text.

This replaces CommonMark's rule, which takes `2*3*4` for emphasis, and misses bold next to Chinese punctuation.
"""

from __future__ import annotations

import re
import unicodedata
from enum import Enum, auto
from typing import Literal, NamedTuple

from markdown_it.rules_inline import StateInline
from markdown_it.token import Token

TAGS = {"*": "em", "_": "em", "**": "strong", "__": "strong", "~~": "s"}
RUN = re.compile(r"\*+|_+|~+")
CONTEXT_CHARS = 8

OPERAND = r"A-Za-z0-9\u0370-\u03ff"
OPERAND_END = re.compile(rf"[{OPERAND})\]}},]\Z")
OPERAND_START = re.compile(rf"(?:\(+-?)?[{OPERAND}]|[-.][0-9]")
"""Between the two, a double mark may be a power."""
UNSPACED = re.compile(
    r"[\u0590-\u06ff\u0e00-\u109f\u1100-\u11ff\u1780-\u17ff\u3005-\u9fff\uac00-\ud7af\uff66-\uff9f\U00020000-\U0003ffff]"
)
"""The scripts that put no space between words, or between a word and its particle."""
CODE_BEFORE = re.compile(r"(?:[/\\^=+$%@&#<)\]}]|(?<!\.)\.|(?<!-)-)\Z")
CODE_AFTER = re.compile(r"[/\\^=+$@({]|\.[A-Za-z0-9]")
"""Around single marks, these show a path, a pattern or a formula."""
NO_START = re.compile(r"[\s,;)\]}]|/\*")
NO_END = re.compile(r"[\s(\[{]\Z")


class Fit(Enum):
    """How well a run of marks can open, or close, emphasis."""

    NO = auto()
    IN_WORD = auto()
    YES = auto()


class Mark(NamedTuple):
    """One of `TAGS`. A run of three holds two."""

    start: int
    end: int
    """Of its whole run."""
    opens: Fit
    closes: Fit


def read_marks(state: StateInline, silent: bool) -> bool:
    """The inline rule. Each mark is a text token, until `pair_marks` finds its partner."""
    run = RUN.match(state.src, state.pos, state.posMax)
    if run is None or silent:
        return False
    start, end = run.span()
    before = " " + state.src[max(start - CONTEXT_CHARS, 0) : start]
    last = state.tokens[-1] if state.tokens and not state.pending else None
    if last and last.type == "text_special" and last.content != last.markup:
        before = "!"  # an escaped character is plain punctuation
    after = state.src[end : end + CONTEXT_CHARS] + " "
    fits = _fits(run[0], before, after)
    for text in (run[0][:2], run[0][2]) if run[0] in ("***", "___") else (run[0],):
        token = state.push("text", "", 0)
        token.content = text
        if text in TAGS:
            token.meta["mark"] = Mark(start, end, *fits)
    state.pos = end
    return True


def _fits(run: str, before: str, after: str) -> tuple[Fit, Fit]:
    if before[-1] == after[0] and after[0] in "\"'/":
        return Fit.NO, Fit.NO
    if run in ("**", "***", "~~"):
        opens = closes = Fit.IN_WORD if OPERAND_END.search(before) and OPERAND_START.match(after) else Fit.YES
    else:
        is_wildcard = re.match(r"[/=?]|\.(?!\.)", after)
        opens = Fit.NO if is_wildcard or CODE_BEFORE.search(before) else _fit_beside(before[-1], run)
        closes = Fit.NO if before[-1] in "/\\^=" or CODE_AFTER.match(after) else _fit_beside(after[0], run)
    return Fit.NO if NO_START.match(after) else opens, Fit.NO if NO_END.search(before) else closes


def _fit_beside(outside: str, run: str) -> Fit:
    if unicodedata.category(outside)[0] not in "LMN" or outside == "\N{VARIATION SELECTOR-16}":
        return Fit.YES
    return Fit.IN_WORD if run == "*" and UNSPACED.match(outside) else Fit.NO


def pair_marks(state: StateInline) -> None:
    """A mark closes the nearest open one of its kind, in the same link or outside all links."""
    scopes: list[dict[str, list[Token]]] = [{}]
    for token in state.tokens:
        if token.type == "link_open":
            scopes.append({})
        elif token.type == "link_close":
            scopes.pop()
        elif mark := token.meta.get("mark"):
            openers = scopes[-1].setdefault(token.content, [])
            if openers and _is_pair(state.src, token.content, openers[-1].meta["mark"], mark):
                _make_tag(openers.pop(), nesting=1)
                _make_tag(token, nesting=-1)
            elif mark.opens is Fit.YES or (mark.opens is Fit.IN_WORD and not openers):
                openers[:] = [one for one in openers[-1:] if one.meta["mark"].opens is Fit.YES] + [token]


def _is_pair(source: str, kind: str, opener: Mark, closer: Mark) -> bool:
    if closer.closes is Fit.NO or opener.opens is closer.closes is Fit.IN_WORD:
        return False
    text = source[opener.end : closer.start]
    if Fit.IN_WORD in (opener.opens, closer.closes):
        is_amount = text.isdigit() and opener.opens is Fit.YES
        is_word = text.isalpha() or is_amount or (kind == "*" and UNSPACED.match(text) and "*" not in text)
        return bool(is_word) and not source[closer.end : closer.end + 1].isdigit()
    if not text.strip("*_~-+./,:@ "):
        return len(text) == 1 and kind == "**" and source[closer.end : closer.end + 1] in " \n.,"
    return not (text[0] in "/." and text[-1] == "/")


def _make_tag(token: Token, *, nesting: Literal[-1, 1]) -> None:
    token.tag = TAGS[token.content]
    token.type = f"{token.tag}_{'open' if nesting == 1 else 'close'}"
    token.nesting = nesting
    token.content = ""
