"""What a model writes outside code keeps its characters, and emphasis works in every script."""

import random

import pytest
from tests.runtime.channels.dialects import READERS, each_dialect, noise, shown_parts

from actonce.channels.markdown import TELEGRAM, escape_markdown, render_markdown

LITERALS = [
    *["2*3*4 = 24", "2**10 and 2**20", "=A1*B1+A2*B2", "(a+b)*(c+d)*(e)", "x**n + y**-2", "a * b ** c", "5%*2%*3"],
    *["长*宽*高", "цена*число*дни", "π*r²*h", "m[0]*m[1]*m[2]", "COUNT(*), SUM(*)", "f(*a, **b) or g(*c, **d)"],
    *["__init__.py", "the __main__ module", "obj.__dict__", "__FILE__", "_a_name_", "a__b__c", "sk-_ab_-cd"],
    *["src/**/*.py", "rm *.js or lib/* now", "use **/build/** there", "_drafts_/x", "a /* b */ c", "grep .*foo.* x"],
    *[r"C:\Users\ann\.ssh", r"C:\_old\*.txt", r"\\server\share\#1", r"..\.venv", r"%HOME%\.ssh", r"^a\.b\d+"],
    *[r"[a-z]+\.txt", r"$5\,000$", r"$a^*b^*c$", r"$\hat{a}_{i} + b_{j}$", r"$$\{x\} \\ y$$", r"\(x^2\)"],
    *[r"\[ \frac{a}{b} \]", "https://example.org/~ann/_drafts_/x", "https://a.example/@b/__c__?d=_e_&f=*&g"],
    *["at */5 * * * * daily", "j***n@a.example", "card ****1234", "~5 to ~9", "'*' or '*'"],
]
LINES = [
    *[">= 5", ">18 only", ">>> print(1)", "* * * * *", "* 9 * * mon", "12\n+ 30", "ls \\\n-l", "in C:\\a\\\nor"],
    *["$$\na\n- b\n=\nc\n$$", "\\[\nx\n\\]", "***-**-1234", "char** argv", "*args and **kwargs", r"¯\_(ツ)_/¯"],
]
FRAMES = ["{}", "See {}, then.", "**Note:** {}", "**see {} now**", "*see* {} _now_", "- a {}", "> a {}", "## a {}"]


def generated(generator):
    """A formula, a path or a URL."""
    names = ["__init__", "_posts_", "a_b", "~ann", ".git", "x"]
    start, joints, words = generator.choice(
        [
            ("y", ["*", "**", "+", "/", " * ", " ** "], ["2", "x", "rate", "(a-b)", "f(x)", "0.5", "v[1]"]),
            ("src", ["/"], [*names, "*/a", "**/b", "*.py"]),
            ("C:", ["\\"], [*names, "(x86)", "[1]", "$Bin"]),
            ("https://a.example", ["/", "/?q=", "/#"], names),
        ]
    )
    return start + "".join(generator.choice(joints) + generator.choice(words) for _ in range(generator.randint(1, 5)))


@each_dialect
def test_literal_text_is_shown_as_it_is(dialect):
    for text in LITERALS + LINES:
        (shown,) = shown_parts(text, dialect, 2000)
        assert (shown.text, shown.formats) == (text, 0)


@each_dialect
@pytest.mark.seeds(quick=[1], soak=range(2, 50))
def test_no_character_is_lost(dialect, seed):
    generator = random.Random(seed)
    for _ in range(100):
        pieces = [generator.choice([generator.choice(LITERALS), generated(generator)]) for _ in range(4)]
        literal = " and ".join(pieces)
        text = generator.choice(FRAMES).format(literal)
        shown = "".join(one.text for one in shown_parts(text, dialect, generator.choice([100, 2000])))
        assert "".join(literal.split()) in "".join(shown.split()), text


@pytest.mark.parametrize(
    "expected",
    [
        *["<b>注意：</b>这是<b>“重点”</b>内容", "これは<b>「重要」</b>です", "<b>강조(bold)</b>는 <i>기울임</i>을"],  # noqa: RUF001
        *["使用<b>Python</b>语言", "นี่<b>สำคัญ</b>มาก", "و<b>مهم</b> <i>جدا</i>", "<b>ज़रूरी</b> <i>है</i>।"],
        *["<b>Важно:</b> <i>да</i>", "原价<s>100元</s>现价", "<i>重要</i>です", "✅<b>Done</b> ⚠️<i>now</i>"],
        *["<b>Note:</b>text", "<b>API</b>s", "<b>well</b>-known", "<b>a</b>/<b>b</b>", "(<i>a</i>), <i>b.</i>"],
        *["<b>/start</b> <b>src/</b> <b>.env</b> <b>+</b>", "<b>2*3*4</b>", "<b>__init__.py</b>", "<b>2**10</b>"],
        *["<b>$5</b> or <b>$6</b>", "$5, <b>now</b> 4$", "<b>$$</b> or <b>$$$</b>", "<b>$x^2$</b>", "<b>5</b>kg"],
        *["<b><i>a</i></b>", '"<b>a</b>" <b>"a"</b>', r"<b>C:\a\.b</b>", "<b>Hello,</b> <b>(a)</b>", "<b>Use *.py</b>"],
    ],
)
def test_emphasis(expected):
    text = expected
    for tag, mark in {"b": "**", "i": "*", "s": "~~"}.items():
        text = text.replace(f"<{tag}>", mark).replace(f"</{tag}>", mark)
    assert render_markdown(text, TELEGRAM) == expected
    shown = [read(render_markdown(text, dialect)) for dialect, read in READERS.items()]
    assert all(one.text == shown[0].text and one.formats for one in shown)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("_a_ __Note__ __b c__", "<i>a</i> <b>Note</b> <b>b c</b>"),
        ("**a *b*** **_c_**", "<b>a </b><b><i>b</i></b> <b><i>c</i></b>"),
        (r"a\_b \*c\* \[1\] \$5 or \$6", "a_b *c* [1] $5 or $6"),
        (r"[a\.b](https://a.example/c_/d)", '<a href="https://a.example/c_/d">a.b</a>'),
        ("* a\n  + b\n  + c", "• a\n    • b\n    • c"),
    ],
)
def test_other_markup_still_counts(text, expected):
    assert render_markdown(text, TELEGRAM) == expected


@pytest.mark.seeds(quick=[1], soak=range(2, 50))
def test_escaped_text_is_not_taken_for_a_path_or_a_formula(seed):
    generator = random.Random(seed)
    for text in [*LITERALS, *LINES, *(noise(generator, 10) for _ in range(50))]:
        escaped = escape_markdown(text)
        (shown,) = shown_parts(f"**{escaped}**: {escaped} (*{escaped}*).", TELEGRAM, 4000)
        assert shown.text == f"{text}: {text} ({text})."
