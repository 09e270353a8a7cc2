"""A model's Markdown in the markup of each service."""

import random
import re

import pytest
from tests.runtime.channels.dialects import each_dialect, noise, shown_parts
from tests.runtime.channels.markup_readers import read_discord

from actonce.channels.markdown import DISCORD, MATRIX, SLACK, TELEGRAM, escape_markdown, markdown_parts, render_markdown
from actonce.channels.markdown.reading import REPEATED_URL_CHARS_MAX

SEEDS = range(60)
ANSWER = """\
# Plan
**Bold `code`** and *[a link](https://a.example/?b&c)*
~~gone~~

1. one
   - inner
1. two

> quoted
> > deeper

```py
a < b
```"""


def letters(text):
    return re.findall("[\u4e00-\u9fff]", text)


def test_an_answer_in_each_markup():
    assert render_markdown(ANSWER, TELEGRAM) == (
        '<b>Plan</b>\n\n<b>Bold </b><code>code</code> and <a href="https://a.example/?b&amp;c"><i>a link</i></a>\n'
        "<s>gone</s>\n\n1. one\n    • inner\n2. two\n\n<blockquote>quoted\n\ndeeper</blockquote>\n\n"
        '<pre><code class="language-py">a &lt; b</code></pre>'
    )
    assert render_markdown(ANSWER, SLACK) == (
        "*Plan*\n\n*Bold* `code` and _<https://a.example/?b&amp;c|a link>_\n~gone~\n\n"
        "1. one\n    • inner\n2. two\n\n> quoted\n> \n> deeper\n\n```\na &lt; b\n```"
    )
    assert render_markdown(ANSWER, DISCORD) == (
        "# Plan\n\n**Bold** `code` and *[a link](<https://a.example/?b&c>)*\n~~gone~~\n\n"
        "1. one\n   - inner\n2. two\n\n> quoted\n> \n> deeper\n\n```py\na < b\n```"
    )
    assert render_markdown(ANSWER, MATRIX) == (
        '<h1>Plan</h1><p><b>Bold </b><code>code</code> and <a href="https://a.example/?b&amp;c"><i>a link</i></a><br>'
        '<s>gone</s></p><ol start="1"><li>one<ul><li>inner</li></ul></li><li>two</li></ol>'
        '<blockquote>quoted<blockquote>deeper</blockquote></blockquote><pre><code class="language-py">a &lt; b</code>'
        "</pre>"
    )


@pytest.mark.parametrize(
    ("dialect", "text", "expected"),
    [
        (TELEGRAM, "42.", "42."),
        (TELEGRAM, "#", "#"),
        (TELEGRAM, "[app](http://localhost:80)", "app (http://localhost:80)"),
        (TELEGRAM, "a|b\n-|-\n日本|c|more", "<pre>a    | b\n-----+---+-----\n日本 | c | more</pre>"),
        (SLACK, "a|b\n-|-\n[c](https://a.example)|d", "*a* | *b*\n<https://a.example|c> | d"),
        (SLACK, '![cat](https://a.example "Tom")', "<https://a.example|cat> (Tom)"),
        (SLACK, "[a]\n\n[a]: http://a.b\n[c]: http://c.d", "<http://a.b|a>\n\n[c]: <http://c.d>"),
        (SLACK, "un**seen** snake_case \\*", "un\u200b*seen* snake_case \xad*\xad"),
        (DISCORD, "(https://a.example/__init__.py).", "(<https://a.example/__init__.py>)."),
        (DISCORD, "[a\\*](https://a.example)", "a\\* (<https://a.example>)"),
        (DISCORD, "````c#\n```\n````", "```csharp\n``\u200b`\n```"),
        (MATRIX, "2. b\n1. a", '<ol start="2"><li>b</li></ol><ol start="1"><li>a</li></ol>'),
        (MATRIX, "[Ann](https://matrix.to/#/@a:b)", "Ann (https://matrix.to/#/@a:b)"),
    ],
)
def test_special_cases(dialect, text, expected):
    assert markdown_parts(text, dialect, limit=2000) == [expected]


@each_dialect
def test_html_mentions_and_unsafe_links_stay_text(dialect):
    text = "<b>a</b> <!channel> <@123> @everyone [a](javascript:b) [a](tg://user?id=1) ![a](data:image/png;b)"
    (shown,) = shown_parts(text, dialect, 2000)
    assert (shown.text, shown.links, shown.formats) == (text, [], 0)


@each_dialect
def test_blank_text_has_no_parts(dialect):
    for text in ("", " \n", "\u200b"):
        assert markdown_parts(text, dialect, limit=100) == []


@each_dialect
def test_any_text_gives_valid_parts_and_loses_nothing(dialect):
    for seed in SEEDS:
        generator = random.Random(seed)
        text = noise(generator, 200)
        shown = shown_parts(text, dialect, generator.choice([64, 100, 300]))
        assert letters("".join(one.text for one in shown)) == letters(text), seed


@each_dialect
def test_escaped_text_is_shown_as_it_is(dialect):
    for seed in SEEDS:
        text = noise(random.Random(seed), 40)
        (shown,) = shown_parts(escape_markdown(text), dialect, 4000)
        assert (shown.text, shown.formats) == (text, 0), seed
        assert all(url in text for url in shown.links), seed


def test_escaped_text_stays_in_its_quote():
    text = escape_markdown("a\r\n\r\n# b ")
    assert render_markdown(f"> **{text}**", TELEGRAM) == "<blockquote><b>a\n\n# b </b></blockquote>"


@each_dialect
def test_links_and_code_that_fit_stay_whole(dialect):
    for seed in SEEDS[::3]:
        generator = random.Random(seed)
        urls = [f"https://a.example/{'x' * generator.randrange(60)}" for _ in range(12)]
        code = "\n".join(["  line"] * generator.randrange(1, 20))
        forms = ["[a long label]({})", "{} ", "**[a long label]({})**, "]
        links = "".join("word " * generator.randrange(9) + generator.choice(forms).format(url) for url in urls)
        shown = shown_parts(f"{links}\n```\n{code}\n```\nend", dialect, 200)
        assert [url for one in shown for url in one.links] == urls, seed
        assert [block for one in shown for block in one.code_blocks] == [code], seed


@each_dialect
def test_long_code_is_reopened_between_lines(dialect):
    code = "\n".join(f"    print({number} < x)" for number in range(100))
    text = f"```python\n{code}\n```"
    assert "\n".join(one.code_blocks[0] for one in shown_parts(text, dialect, 300)) == code
    assert dialect is SLACK or all("python" in part for part in markdown_parts(text, dialect, limit=300))


def test_an_item_that_begins_with_many_spaces_makes_no_blank_part():
    assert shown_parts(f"1. {' ' * 100}a", MATRIX, 64)[0].text == "1."


def test_a_heading_moves_with_its_paragraph():
    words = " ".join(["word"] * 12)
    assert markdown_parts(f"{words}\n# Next\n{words}", DISCORD, limit=100) == [words, f"# Next\n\n{words}"]


@pytest.mark.parametrize("path", ["", "x" * 300], ids=["many", "long"])
def test_telegram_gets_no_more_entities_than_it_takes(path):
    shown = shown_parts(f"[**a**](https://a.example/{path}) " * 150, TELEGRAM, 4096)
    assert sum(len(one.links) for one in shown) == 150


PATHOLOGICAL = {
    "quotes": "> " * 2000 + "Z",
    "lists": "".join("  " * depth + "- Z\n" for depth in range(60)),
    "emphasis": "*Z **Z " * 300 + "Z** Z* " * 300,
    "images": "![Z" * 100 + "](https://a.example)" * 100,
    "url": f"[Z](https://a.example/{'Z' * 50_000})",
    "label": f"[{'Z ' * 5000}](https://a.example)",
    "marks": "[ZZZ" * 21_000,
    "cells": ("|Z" * 250 + "\n" + "|-" * 250 + "\n" + "Z\n" * 250 + "\n") * 4,
}


@each_dialect
@pytest.mark.parametrize("name", PATHOLOGICAL)
def test_pathological_text_loses_nothing(dialect, name):
    parts = markdown_parts(PATHOLOGICAL[name], dialect, limit=2000)
    assert max(map(dialect.size, parts)) <= 2000
    assert "".join(parts).count("Z") == PATHOLOGICAL[name].count("Z")


@each_dialect
def test_references_repeat_a_long_url_only_so_often_and_lose_nothing(dialect):
    """The parser has a budget for references, and leaves the later ones as text."""
    often, last = (f"https://a.example/{letter * 1000}" for letter in "YZ")
    text = "[Q] " * 1000 + f"[last]\n\n[Q]: {often}\n[last]: {last}"
    parts = markdown_parts(text, dialect, limit=2000)
    assert max(map(dialect.size, parts)) <= 2000
    whole = "".join(parts)
    assert whole.count("Q") >= 1000
    assert 1000 <= whole.count("Y") <= REPEATED_URL_CHARS_MAX
    assert whole.count("Z") >= 1000


def test_sizes():
    assert TELEGRAM.size("<a href='https://a.example/?a>b'>&lt;&#x1F600;</a><tg-spoiler>😀</tg-spoiler>") == 5
    assert TELEGRAM.size("&amp;lt;&nbsp;") == len("&lt;&nbsp;")
    assert SLACK.size("*😀*") == DISCORD.size("*😀*") == 4
    assert MATRIX.size('😀"\n') == 8


@pytest.mark.parametrize("path", ["~ann/notes_1.html", "a#:~:text=b", "?f[0]=c_d", "web/*/a", "?a=b|c"])
def test_discord_leaves_a_url_whole(path):
    assert DISCORD.escape(f"_ https://a.example/{path} _") == f"\\_ https://a.example/{path} \\_"


@pytest.mark.parametrize("tail", ["[a](https://b.example)]", "](b)", "<@123>", "**a**", "`a`", "||a||", "\\<@1>"])
def test_discord_shows_what_follows_a_url_as_text(tail):
    shown = read_discord(DISCORD.escape(f"https://a.example/{tail}"))
    assert (shown.text, shown.formats) == (f"https://a.example/{tail}", 0)
