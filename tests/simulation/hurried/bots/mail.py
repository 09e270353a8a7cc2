"""A mail bot's handlers."""

import logging
import secrets
import time

import requests
from tests.simulation.hurried.outside import api, folder, sql

log = logging.getLogger("mailbot")


def send_mail(to, text):
    requests.post(api("/mail"), json={"to": to, "text": text}).raise_for_status()


async def write(prompt):
    return f"Dear reader, {prompt}"


async def newsletter(ctx, topic):
    text = await ctx.step("write", write, topic)
    emails = [row[0] for row in sql("select email from subscribers order by email")]
    for email in emails:
        await ctx.step("send", send_mail, email, text)
    return len(emails)


async def onboard(ctx, email):
    send_mail(email, "Welcome!")
    await ctx.sleep("1d")
    send_mail(email, "Three tips to get started")
    return "onboarded"


async def reply_with_approval(ctx, mail):
    started = time.time()
    log.info("drafting a reply to %s", mail["from"])
    draft = await ctx.step("draft", write, mail["text"])
    log.info("drafted in %.1f s", time.time() - started)
    await ctx.post("chat", {"text": f"Send this? {draft}"})
    if await ctx.wait_for("approval"):
        await ctx.step("send", send_mail, mail["from"], draft)
        return "sent"
    return "discarded"


def sort_inbox(ctx, _):
    summaries = []
    for path in sorted((folder() / "inbox").glob("*.txt")):
        summaries.append(ctx.step(f"summarise {path.name}", str.upper, path.read_text()))
        path.rename(folder() / "done" / path.name)
    ctx.post("chat", {"text": "\n".join(summaries)})
    return len(summaries)


async def verify_address(ctx, email):
    code = f"{secrets.randbelow(10**9):09}"
    await ctx.step("send", send_mail, email, f"Your code is {code}")
    typed = await ctx.wait_for("code", timeout="1d")
    return "verified" if typed == code else "wrong code"
