"""An operator reads and answers the questions of `approve(..., by="operator")` in the dashboard."""

import pytest
from tests.marks import require
from tests.ui.chat_box import say, task_of
from tests.ui.dashboard import HTML, assert_only_text, button, open_section
from tests.ui.processes import DashboardReplicas

pytestmark = pytest.mark.slow


def test_an_operator_answers_each_question_and_the_chat_has_no_buttons(page, expect, tmp_path):
    require("openai")
    with DashboardReplicas(tmp_path, "staff_bot.py") as replicas:
        replicas.start("a")
        page.goto(f"{replicas.dashboards['a']}#/chat")
        answer = say(page, expect, HTML)
        expect(answer).to_contain_text("I have asked our staff to approve this.")
        expect(answer).to_contain_text("An operator can answer under")
        expect(button(page, "Approve")).to_have_count(0)
        task = task_of(answer)

        open_section(page, "Needs you")
        question = page.locator(".request .values > div", has=page.get_by_role("heading", name="Question"))
        expect(question.locator("pre")).to_have_text(f"Refund {HTML}?")
        assert_only_text(page, expect)
        button(page, "Approve").click()
        expect(question).to_contain_text("Also send a voucher?")

        page.goto(f"{replicas.dashboards['a']}#/tasks/{task}")
        expect(page.get_by_role("heading", name="Timeline")).to_be_visible()
        expect(question).to_contain_text("Also send a voucher?")
        button(page, "Reject").click()
        assert replicas.result(task) == "[True, False]"
        assert page.problems == []
