"""The controls and the rendering of the starter's built page, in Chromium, under the headers of production."""

import re

import pytest
from tests.marks import others_soak
from tests.ui.starter_bot import APPROVALS, CODE, LESSON, MARKUP
from tests.ui.starter_site import Site

pytestmark = pytest.mark.slow

LESSON_QUESTION = "Which cake is the better deal?"
PHONE = {"viewport": {"width": 360, "height": 640}, "has_touch": True, "is_mobile": True}
TAB_STOPS_MAX = 60

FORMULAS = {
    r"$a_1 * b_2 * c$": ["a_1 * b_2 * c"],
    r"\(x^2\), \[ y \] and $$z$$": ["x^2", "y", "z"],
    "\\[\na\n=\n- b\n\\]": ["a\n=\n- b"],
    "> $$\n> a\n> $$": ["a"],
    "| size |\n|---|\n| $|x|$ |": ["|x|"],
    r"\(f[x](y)\) and **$2n$**": ["f[x](y)", "2n"],
    r"It costs $5, or $n$ times \(\$2\)": ["n", r"\$2"],
}
NO_FORMULAS = {
    "$5 and $10": "$5 and $10",
    "$5-$10, or US$7/US$9, or 5$, 6$": "$5-$10, or US$7/US$9, or 5$, 6$",
    "$5 for **tea** ($60 a year)": "$5 for tea ($60 a year)",
    "cheap ($$) or fair ($$) or dear ($$$)": "cheap ($$) or fair ($$) or dear ($$$)",
    r"$HOME/$USER, \$a\$ and \[1\]": "$HOME/$USER, $a$ and [1]",
    r"`$a$` and `\(b\)`": r"$a$ and \(b\)",
    "    $a$": "$a$",
    "https://shop.example/?a=$b$&c": "https://shop.example/?a=$b$&c",
}


@pytest.fixture(scope="module")
def site(project, tmp_path_factory):
    with Site(project, tmp_path_factory.mktemp("site")) as site:
        site.open()
        yield site


@pytest.fixture
def device():
    return "mouse"


@pytest.fixture
def context_options(device):
    options = {"timezone_id": "Asia/Tokyo", "permissions": ["clipboard-read", "clipboard-write"]}
    return options | (PHONE if device == "touch" else {})


@pytest.fixture
def user(site, page, expect, device):
    site.take_orders()
    page.goto(site.url)
    return User(page, expect, device)


class User:
    """Works the page with one device alone."""

    def __init__(self, page, expect, device="mouse"):
        self.page = page
        self._expect = expect
        self._device = device
        self.messages = page.locator(".bubble")
        self.answers = page.locator("article.assistant")
        self.field = page.get_by_role("textbox", name="Message")
        self.editor = page.get_by_role("textbox", name="Edited text")

    @property
    def chat(self):
        return self.page.url.partition("chat=")[2]

    def button(self, name):
        return self.page.get_by_role("button", name=name, exact=True)

    def use(self, control):
        control = self.button(control).last if isinstance(control, str) else control
        if self._device == "keyboard":
            self._tab_to(control)
            self.page.keyboard.press("Enter")
        elif self._device == "touch":
            control.tap()
        else:
            control.click()

    def send(self, text, *, waits=True):
        """The chat has loaded once Send is enabled, and the answer has ended once Send is back."""
        count = self.messages.count()
        self.field.fill(text)
        self._expect(self.button("Send")).to_be_enabled()
        self.use("Send")
        if waits:
            self.until_answered(count + 1)

    def until_answered(self, count):
        self._expect(self.messages).to_have_count(count)
        self._expect(self.page.locator("[aria-busy=false] article.assistant:last-of-type")).to_be_attached()

    def edit(self, index, text):
        self.use(self.button("Edit").nth(index))
        self._expect(self.editor).to_be_focused()
        self.editor.fill(text)
        self.use("Save and send")

    def choose(self, title, option):
        if self._device == "touch" and not self.page.locator(".drawer").is_visible():
            self.use("Chats")
        self.use(f"Options for {title}")
        self.use(option)

    def copied_by(self, label):
        self.use(label)
        self._expect(self.button("Copied").first).to_be_visible()
        return self.page.evaluate("navigator.clipboard.readText()")

    def texts(self):
        return self.page.locator("article").all_text_contents()

    def _tab_to(self, control):
        self._expect(control).to_be_visible()
        for _ in range(TAB_STOPS_MAX):
            if control.evaluate("(element) => element === document.activeElement"):
                return
            self.page.keyboard.press("Tab")
        pytest.fail(f"Tab does not reach {control}")


@pytest.mark.parametrize("device", others_soak(["mouse", "keyboard", "touch"], but=["keyboard"]))
def test_each_control_works(user, page, expect):
    user.send(LESSON_QUESTION)
    assert user.copied_by("Copy answer") == LESSON
    assert user.copied_by("Copy code") == CODE
    assert user.copied_by("Copy message") == LESSON_QUESTION
    for label, content in (("Reasoning", "I need the prices"), ("find_cakes", "round"), ("failed", "is closed")):
        expect(page.get_by_text(content)).to_have_count(0)
        user.use(page.locator("summary", has_text=label))
        expect(page.get_by_text(content)).to_be_visible()
        user.use(page.locator("summary", has_text=label))
        expect(page.get_by_text(content)).to_have_count(0)
    expect(page.locator("p.fold")).to_have_text("Tool read_profile")  # which shows neither arguments nor a result
    assert page.evaluate("document.documentElement.scrollWidth") == page.viewport_size["width"]

    user.send("one")
    user.send("two")
    user.use("Edit")
    user.editor.fill("never sent")
    user.use("Cancel")
    expect(user.button("Edit").last).to_be_focused()
    user.edit(1, "three")
    user.until_answered(2)
    expect(user.messages).to_have_text([LESSON_QUESTION, "three"])
    expect(user.answers.last).to_contain_text("three: message 3 from Asia/Tokyo")
    first = user.answers.last.inner_text()
    user.use("Regenerate")
    expect(user.answers.last).to_have_text(re.compile(rf"three: message 3 from Asia/Tokyo, (?!.*{first[-36:]})"))
    user.until_answered(2)
    second = user.answers.last.inner_text()

    user.choose(LESSON_QUESTION, "Rename")
    page.keyboard.type("Cakes")
    user.use("Save")
    expect(page).to_have_title("Cakes · Assistant")
    page.reload()
    expect(page).to_have_title("Cakes · Assistant")
    expect(user.messages).to_have_text([LESSON_QUESTION, "three"])
    expect(user.answers.last).to_have_text(second)

    address = page.url
    user.choose("Cakes", "Delete")
    expect(user.button("Cancel")).to_be_focused()
    user.use("Cancel")
    expect(user.answers).to_have_count(2)
    user.choose("Cakes", "Delete")
    user.use("Delete")
    expect(page.get_by_text("The chat was deleted.")).to_be_visible()
    expect(page.locator("nav a")).to_have_count(0)
    assert page.url != address
    page.goto(address)
    expect(page.get_by_text("How can I help?")).to_be_visible()
    assert page.problems == []


@pytest.mark.soak
def test_code_and_maths_load_on_demand_and_prices_stay_text(user, page, expect):
    def loaded():
        return " ".join(page.evaluate("performance.getEntriesByType('resource').map((entry) => entry.name)"))

    user.send("say " + "\n\n".join(NO_FORMULAS))
    expect(user.answers.locator(".markdown > *")).to_have_text(list(NO_FORMULAS.values()))
    assert not re.search("Formula|Highlighted|KaTeX", loaded())

    user.send("say " + "\n\n".join(FORMULAS))
    expect(user.answers.locator("annotation")).to_have_text([tex for found in FORMULAS.values() for tex in found])
    expect(user.answers.locator(".katex-display")).to_have_count(4)
    assert "Formula" in loaded()
    assert "Highlighted" not in loaded()

    user.send(LESSON_QUESTION)
    expect(user.answers.locator(".hljs-keyword")).to_have_text(["def", "return"])
    fonts = "Promise.all([...document.fonts].map((font) => font.load().then(() => font.family)))"
    assert "KaTeX_Size3" in page.evaluate(fonts)  # the smallest, which a build would inline
    assert page.problems == []


@pytest.mark.soak
def test_an_answer_stays_readable_if_its_libraries_fail(user, page, expect):
    page.route(re.compile("/(Formula|Highlighted)-"), lambda route: route.abort())  # as after a deploy
    user.send(LESSON_QUESTION)
    expect(user.answers).to_contain_text(r"A = \pi r^2")
    expect(user.answers.locator("pre")).to_have_text(CODE)
    user.send("nested")
    expect(user.answers.last).to_contain_text("deep")
    user.send("say still here")
    expect(user.answers.last).to_have_text("still here")


@pytest.mark.parametrize("context_options", [{"bypass_csp": True}], ids=["without the policy"])
def test_untrusted_text_runs_no_script_and_loads_no_address(user, page, expect):
    requested = []
    page.on("request", lambda request: "leak" in request.url and requested.append(request.url))
    user.send("hostile")
    expect(page.locator("summary")).to_have_count(3)
    for fold in page.locator("summary").all():
        fold.click()
    expect(page.locator("details .value.plain")).to_have_text([MARKUP] * 3)
    for text in ("details .markdown", "article > .markdown"):
        expect(page.locator(f"{text} .formula")).to_have_count(7)
        expect(page.locator(f"{text} pre").first).to_have_text(MARKUP)
        expect(page.locator(f"{text} .hljs-tag").first).to_be_visible()
    user.choose("hostile", "Rename")
    page.keyboard.insert_text(MARKUP)
    user.use("Save")
    expect(page.locator("header h1")).to_have_text(MARKUP)
    user.choose(MARKUP, "Delete")
    expect(page.get_by_role("dialog")).to_contain_text(MARKUP)

    active = "a, img, script, [href], [src], [onerror], [style*=url]"
    assert page.locator(f":is(article, header, nav a, .question) :is({active})").count() == 0
    assert (requested, page.evaluate("window.ran"), page.problems) == ([], None, [])


def test_edit_and_regenerate_never_repeat_a_purchase_and_lose_no_text(user, site, page, expect):
    user.send("hello")
    for text in ("Buy a coffee", "unasked", "unasked, and failing"):
        user.send(text)
        if text in APPROVALS:
            user.use("Approve")
        expect(user.answers.last).to_contain_text(re.compile("is ordered|an action had already been started"))
        if "failing" in text:
            expect(user.button("Send")).to_be_visible()
            expect(page.get_by_role("button", name=re.compile("Try again|Regenerate"))).to_have_count(0)
        else:
            user.use("Regenerate")
            expect(page.locator(".notice")).to_contain_text("This answer cannot be regenerated")
        expect(user.answers.last).to_contain_text(re.compile("is ordered|an action had already been started"))
        assert site.take_orders() == 1

    shown = user.texts()
    page.set_viewport_size(PHONE["viewport"])
    for index in (2, 0):  # the purchase, and a message before it
        user.edit(index, "unasked, once more")
        expect(page.locator(".editor")).to_contain_text("This message cannot be changed")
        expect(user.editor).to_have_value("unasked, once more")
        expect(user.editor).to_be_in_viewport()
        page.keyboard.press("Escape")
        expect(page.locator("article")).to_have_text(shown)

    user.edit(1, "Buy a tea")
    user.use("Send as new message")
    expect(user.answers.last).to_contain_text("Buy a tea: message 9")
    expect(user.messages).to_have_text(["hello", "Buy a coffee", "unasked", "unasked, and failing", "Buy a tea"])
    assert site.take_orders() == 0


def test_an_agent_that_keeps_its_history_refuses_edit_and_regenerate(project, tmp_path, page, expect):
    with Site(project, tmp_path, history="agent") as site:
        site.open()
        page.goto(site.url)
        user = User(page, expect)
        user.send("one")
        user.send("unasked")
        shown = user.texts()
        user.use("Regenerate")
        expect(page.locator(".notice")).to_contain_text("This answer cannot be regenerated")
        user.edit(0, "two")
        expect(page.locator(".editor")).to_contain_text("This message cannot be changed")
        expect(user.editor).to_have_value("two")
        user.use("Cancel")
        expect(page.locator("article")).to_have_text(shown)
        assert site.take_orders() == 1


def test_an_approval_shows_its_arguments_and_a_message_closes_it(user, site, page, expect):
    card = page.get_by_role("region", name="Approval").last
    for adapter in ("langgraph", "openai", "pydantic"):
        user.send(adapter)
        for _ in ("as streamed", "as stored"):
            expect(card.locator("p")).to_have_text("Run transfer?")
            expect(card.locator("dt")).to_have_text(["to", "name", "iban", "euros", "note"])
            expect(card.locator(".plain")).to_have_text(["Ada Lovelace", "DE02 1203", "40", "Two cakes,\nwith thanks"])
            expect(user.button("Approve")).to_have_count(1)
            page.reload()
        expect(user.button("Approve")).to_have_count(1)
    user.send("long number")
    expect(card.locator("p")).to_contain_text("9007199254740993")  # which JavaScript would round
    user.send("only half")
    expect(user.answers.last).to_contain_text("only half: message 9")
    expect(page.locator(".outcome")).to_have_text(["No longer open"] * 4)
    assert (site.take_orders(), page.problems) == (0, [])


@pytest.mark.soak
def test_a_long_answer_streams_whole_code_blocks_and_lets_the_reader_scroll_up(user, site, page, expect):
    held = site.calls.hold("more")
    user.send("endless", waits=False)
    blocks = user.answers.locator("pre")
    expect(blocks).to_have_text([CODE] * 10)
    expect(user.answers.locator(".katex")).to_have_count(20)
    expect(page.locator(".working")).to_be_in_viewport()
    page.locator(".scroller").hover()
    page.mouse.wheel(0, -100_000)
    expect(user.messages).to_be_in_viewport()
    held.release()
    expect(blocks).to_have_count(20)
    expect(user.messages).to_be_in_viewport()
    user.use("Stop")
    expect(user.answers).to_contain_text("Stopped")
    user.use("Regenerate")
    expect(user.answers.get_by_text("Stopped")).to_have_count(0)
    expect(blocks).to_have_count(20)
    user.use("Stop")
    expect(user.answers).to_contain_text("Stopped")
    expect(page.locator(".notice")).to_have_count(0)
    assert page.problems == []


@pytest.mark.soak
@pytest.mark.parametrize("last", ["Buy a coffee", "endless"])
def test_a_chat_that_another_tab_deletes_gives_way_to_a_new_one(user, page, expect, last):
    user.send("kept")
    user.use("New chat")
    expect(user.messages).to_have_count(0)
    user.send("doomed")
    user.send(last, waits=False)
    expect(user.answers.nth(1)).to_contain_text(re.compile("Approve|The area"))
    user.field.fill("half a thought")
    deleted = user.chat

    other = User(page.context.new_page(), expect)
    other.page.goto(page.url.partition("?")[0])
    other.choose("doomed", "Delete")
    other.use("Delete")
    expect(other.page.locator("aside a")).to_have_text(["kept"])
    other.page.close()

    expect(page.get_by_text("The chat was deleted.")).to_be_visible()
    expect(user.field).to_have_value("half a thought")
    assert user.chat != deleted
    user.use("Send")
    expect(user.answers).to_contain_text("half a thought: message 1")
    expect(page.locator("aside a")).to_have_text(["half a thought", "kept"])


@pytest.mark.soak
def test_a_refused_deletion_is_shown_and_keeps_the_chat(user, page, expect):
    user.send("hello")
    page.route(f"**/chat/reply/{user.chat}", lambda route: route.fulfill(status=403, json={"error": "not allowed"}))
    user.choose("hello", "Delete")
    user.use("Delete")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_have_text("not allowed")
    expect(user.messages).to_have_text(["hello"])
