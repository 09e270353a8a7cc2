"""The plain `body` of a formatted message, which notifications, bridges and simple clients show, and its links."""

from __future__ import annotations

from contextlib import suppress
from html.parser import HTMLParser

BLOCKS = frozenset({"p", "br", "div", "pre", "blockquote", "ul", "ol", "li", "tr", "h1", "h2", "h3", "h4", "h5", "h6"})
BULLET = "- "


def plain_text(markup: str) -> str:
    """The text of HTML, with its lines, list items and URLs."""
    reader = _Reader()
    reader.feed(markup)
    reader.close()
    return reader.text.strip("\n")


def links_in(markup: str) -> list[tuple[str, str]]:
    """The label and the URL of each link in HTML, outside the quote of a reply."""
    reader = _Reader()
    with suppress(AssertionError):  # the parser's error for a malformed declaration
        reader.feed(markup.rpartition("</mx-reply>")[2])
    return reader.links


class _Reader(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.text = ""
        self.links: list[tuple[str, str]] = []
        self._url = ""
        self._label_start = 0

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._break_line(tag)
        if tag == "li":
            self.text += BULLET
        elif tag == "a":
            self._url = dict(attrs).get("href") or ""
            self._label_start = len(self.text)

    def handle_endtag(self, tag: str) -> None:
        self._break_line(tag)
        if tag == "a" and self._url:
            self.links.append((self.text[self._label_start :], self._url))
            if not self.text.endswith(self._url):
                self.text += f" ({self._url})"
            self._url = ""

    def handle_data(self, data: str) -> None:
        self.text += data

    def _break_line(self, tag: str) -> None:
        if tag in BLOCKS and not self.text.endswith(("\n", BULLET)):
            self.text += "\n"
