"""Renders Markdown as messages. Blocks are cut before they are rendered, so each message closes what it opens."""

from __future__ import annotations

import unicodedata
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import accumulate, groupby

from actonce.channels.markdown.blocks import Block, Span
from actonce.channels.markdown.dialect import Dialect
from actonce.channels.markdown.reading import read_blocks
from actonce.channels.markdown.syntax import CommonMarkParser, Parser
from actonce.channels.splitting import split_text

LIMIT_MIN = 64
SEARCH_STEPS = 32
"""The end of a message is searched for at this many positions, since each try renders it."""
WIDEST_CHARACTER = Span("&&", frozenset({"strong", "em", "s"}))
"""Takes at least as much room as any one character, in every dialect."""


def render_markdown(text: str, dialect: Dialect) -> str:
    """Markdown in a service's markup, however long it is."""
    return dialect.render([_with_links(block, dialect.can_link) for block in read_blocks(text, Parser())])


def markdown_parts(text: str, dialect: Dialect, *, limit: int, parser: type[CommonMarkParser] = Parser) -> list[str]:
    """Markdown as messages in a service's markup. Each is valid alone, not blank, and of a size of at most `limit`.

    A block or a link that fits in one message is not split.

    Raises:
        ValueError: `limit` is below 64, which leaves no room for markup.
    """
    if limit < LIMIT_MIN:
        raise ValueError(f"limit={limit}: use at least {LIMIT_MIN}")
    blocks = [_made_to_fit(block, dialect, limit) for block in read_blocks(text, parser())]
    return list(_Splitter(blocks, dialect, limit).parts())


def _made_to_fit(block: Block, dialect: Dialect, limit: int) -> Block:
    """Give up the nesting and the links that no message has room for."""

    def has_room(span: Span) -> bool:
        return dialect.fits(dialect.render([block._replace(spans=[span])]), limit)

    if not has_room(WIDEST_CHARACTER):
        block = Block([Span(f"{marker} ") for marker in block.markers] + block.spans, is_code=block.is_code)
    return _with_links(block, lambda span: dialect.can_link(span) and has_room(span))


def _with_links(block: Block, is_usable: Callable[[Span], bool]) -> Block:
    """Write each link that is not usable as "label (URL)"."""
    spans = []
    for span in block.spans:
        if not span.url or is_usable(span):
            spans.append(span)
        elif span.url in (span.text, f"mailto:{span.text}"):
            spans.append(Span(span.text, span.styles))
        else:
            bare = Span(span.url, url=span.url)
            spans += [Span(span.text, span.styles), Span(" ("), bare if is_usable(bare) else Span(span.url), Span(")")]
    return block._replace(spans=spans)


class _Splitter:
    """Positions are offsets into the joined text of all blocks."""

    def __init__(self, blocks: list[Block], dialect: Dialect, limit: int) -> None:
        self._dialect = dialect
        self._limit = limit
        self._blocks = blocks
        self._text = "".join(block.text for block in blocks)
        self._block_starts = [0, *accumulate(len(block.text) for block in blocks)]
        self._spans = [span for block in blocks for span in block.spans]
        self._span_starts = [0, *accumulate(len(span.text) for span in self._spans)]
        self._block_of_span = [index for index, block in enumerate(blocks) for _ in block.spans]

    def parts(self) -> Iterator[str]:
        start = 0
        while start < len(self._text):
            end = next(cut for cut in self._cuts(start) if cut > start and self._fits(start, cut))
            if blocks := self._between(start, end):
                yield self._dialect.render(blocks)
            start = end

    def _cuts(self, start: int) -> Iterator[int]:
        """Where a message that begins at `start` might end, best first."""
        yield len(self._text)
        ends = range(start, min(start + self._limit + 1, len(self._text)), self._limit // SEARCH_STEPS)
        furthest = ends[bisect_left(ends, True, lo=1, key=lambda end: not self._fits(start, end)) - 1]
        if furthest == start:  # dense markup fills the message within one step
            furthest += bisect_left(range(1, ends.step), True, key=lambda size: not self._fits(start, start + size))
        index = bisect_right(self._block_starts, furthest) - 1
        block_start, block_end = self._block_starts[index : index + 2]
        if not self._blocks[index].heading:
            yield block_end
        if block_start > (start + furthest) // 2 or self._fits(block_start, block_end):
            if index and self._blocks[index - 1].heading:
                yield self._block_starts[index - 1]
            yield block_start
            yield block_end
        for cut in (self._text_cut(max(start, block_start), furthest), furthest):
            yield from self._around_span(cut)
        yield start + 1

    def _text_cut(self, start: int, furthest: int) -> int:
        """The end of a line, a word or a character."""
        window = self._text[start : furthest + 1]
        if start == furthest or window.isspace():
            return furthest
        first = split_text(window, limit=furthest - start, size=len)[0]
        return start + window.index(first) + len(first)

    def _around_span(self, cut: int) -> list[int]:
        """The cut, or the two ends of the link or inline code that it would break."""
        index = bisect_left(self._span_starts, cut) - 1
        span = self._spans[max(index, 0)]
        ends = [self._span_starts[index + 1], self._span_starts[max(index, 0)]]
        if span.url:
            return ends
        return [*ends, cut] if span.is_code else [cut]

    def _fits(self, start: int, end: int) -> bool:
        if end > min(start + self._limit, len(self._text)):
            return False
        return self._dialect.fits(self._dialect.render(self._between(start, end)), self._limit)

    def _between(self, start: int, end: int) -> list[Block]:
        """The blocks of a stretch, without blank ones."""
        blocks = []
        touched = range(bisect_right(self._span_starts, start) - 1, bisect_left(self._span_starts, end))
        for index, spans in groupby(touched, key=lambda span: self._block_of_span[span]):
            block = self._blocks[index]
            block_start, block_end = self._block_starts[index : index + 2]
            if start > block_start:
                block = block._replace(markers=())
            if end < block_end and self._text[end - 1] == "\n":
                end -= 1  # the end of the message takes the place of this line break
            if start > block_start or end < block_end:
                block = block._replace(spans=[self._clipped(span, start, end) for span in spans])
            if not _is_blank(block.text):
                blocks.append(block)
            elif block.markers:
                blocks.append(Block([Span(" ".join(block.markers))]))
        return blocks

    def _clipped(self, index: int, start: int, end: int) -> Span:
        """What a stretch holds of a span. A link counts whole, since no cut falls inside it."""
        span = self._spans[index]
        offset = self._span_starts[index]
        if span.url or start <= offset <= end - len(span.text):
            return span
        return span._replace(text=span.text[max(start - offset, 0) : end - offset])


def _is_blank(text: str) -> bool:
    return all(character.isspace() or unicodedata.category(character) in ("Cc", "Cf") for character in text)
