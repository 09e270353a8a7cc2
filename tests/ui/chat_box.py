"""Types into the dashboard's chat box, and finds the task that answers."""


def say(page, expect, text):
    """Returns the bubble of the answer."""
    number = page.locator(".chat .other").count()
    page.get_by_role("textbox", name="Message").fill(text)
    page.keyboard.press("Enter")
    expect(page.locator(".chat .user").nth(number)).to_have_text(text)
    return page.locator(".chat .other").nth(number)


def task_of(answer):
    return answer.get_by_role("link", name="Open turn").get_attribute("href").removeprefix("#/tasks/")
