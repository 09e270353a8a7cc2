"""The Markdown that is accepted: CommonMark with tables and strikethrough, without HTML or unsafe links."""

from __future__ import annotations

import re
import string
from itertools import pairwise

from markdown_it import MarkdownIt
from markdown_it.rules_block import StateBlock, blockquote, hr, list_block, paragraph
from markdown_it.rules_inline import StateInline

from actonce.channels.markdown import as_written
from actonce.channels.markdown.emphasis import pair_marks, read_marks
from actonce.channels.markdown.verbatim import read_formula_block, read_path_backslash, read_verbatim, unless_text

LEVELS_MAX = 16
"""A quote takes one level and a list two."""
URL_CHARS_MAX = 4096
SAFE_URL = re.compile(r"(https?://|mailto:).", re.IGNORECASE)
URL_AFTER_SCHEME = re.compile(r"://[\w./%?=#+-]*[^\W_]")
PUNCTUATION = re.compile(f"[{re.escape(string.punctuation)}]")
LINE_END = re.compile(r"\r\n?|\n")
STRUCTURAL_SPACE = re.compile(r"\n|\A[ \t\xa0\u2000-\u200a\u3000]|[ \t\xa0\u2000-\u200a\u3000]\Z")


def escape_markdown(text: str) -> str:
    """Quote text for a place in Markdown outside code, so that it is shown as it is.

    The result is one line, so all of it stays inside the quote, item or cell in which it is put.
    """
    escaped = PUNCTUATION.sub(r"\\\g<0>", LINE_END.sub("\n", text))
    return STRUCTURAL_SPACE.sub(lambda found: f"&#{ord(found[0])};", escaped)


class CommonMarkParser(MarkdownIt):
    """What it does not accept stays text. `features/legacy/posts.py` relies on these very rules."""

    def __init__(self) -> None:
        options = {"html": False, "maxNesting": LEVELS_MAX + 4, "inline_definitions": True}
        super().__init__("commonmark", options)
        self.enable(["table", "strikethrough"])
        self.block.ruler.before("blockquote", "too_deep", _too_deep)
        self.inline.ruler.after("text", "bare_url", _bare_url)

    def validateLink(self, url: str) -> bool:
        """Other schemes run code or, like `tg:`, mention a user."""
        return len(url) <= URL_CHARS_MAX and SAFE_URL.match(url) is not None

    def normalizeLink(self, url: str) -> str:
        """Spend no time on a URL that is refused anyway."""
        return url if len(url) > URL_CHARS_MAX else super().normalizeLink(url)

    def normalizeLinkText(self, link: str) -> str:
        """Show an autolink as it was written."""
        return link

    def shown_numbers(self, written: list[str]) -> list[int]:
        """Of the items of a list. A repeated number counts up."""
        shown: list[int] = []
        for previous, number in pairwise(["", *written]):
            shown.append(shown[-1] + 1 if number == previous else int(number))
        return shown

    def split_row(self, line: str) -> list[str] | None:
        """The cells of a row that has more of them than the header, or None if the library's stand."""
        return None


class VerbatimParser(CommonMarkParser):
    """Departs from CommonMark where that drops characters which a model meant as text.

    `features/legacy/posts.py` relies on these very rules too, so a new one belongs in `Parser`.
    """

    def __init__(self) -> None:
        super().__init__()
        self.disable(["emphasis", "strikethrough", "balance_pairs", "bare_url"])
        self.inline.ruler.after("text", "verbatim", read_verbatim)
        self.inline.ruler.after("verbatim", "marks", read_marks)
        self.inline.ruler2.before("fragments_join", "marks", pair_marks)
        blocks = self.block.ruler
        interrupted = ["paragraph", "reference", "blockquote"]
        blocks.before("table", "formula", read_formula_block, {"alt": interrupted})
        blocks.at("blockquote", unless_text(blockquote), {"alt": [*interrupted, "list"]})
        blocks.at("hr", unless_text(hr), {"alt": [*interrupted, "list"]})
        blocks.at("list", unless_text(list_block), {"alt": interrupted})


class Parser(VerbatimParser):
    """Also keeps numbers, sources, indentation and cells as they were written."""

    def __init__(self) -> None:
        super().__init__()
        self.inline.ruler.at("newline", as_written.read_indented_line)
        self.inline.ruler.before("escape", "path", read_path_backslash)
        self.inline.ruler.before("link", "source", as_written.read_source)

    def shown_numbers(self, written: list[str]) -> list[int]:
        """Of the items of a list."""
        return as_written.shown_numbers(written)

    def split_row(self, line: str) -> list[str]:
        """The cells of a row that has more of them than the header."""
        return as_written.split_row(line)


def _too_deep(state: StateBlock, start: int, end: int, silent: bool) -> bool:
    """Read deeper levels as text. At `maxNesting`, the library would drop them."""
    return state.level >= LEVELS_MAX and paragraph(state, start, end, silent)


def _bare_url(state: StateInline, silent: bool) -> bool:
    """Keep the underscores of a URL that ends in `/__init__.py` from becoming emphasis."""
    found = URL_AFTER_SCHEME.match(state.src, state.pos, state.posMax)
    if found is None:
        return False
    if not silent:
        state.push("text", "", 0).content = found[0]
    state.pos = found.end()
    return True
