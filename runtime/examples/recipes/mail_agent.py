"""Sends a welcome mail at most once, through the SMTP server in SMTP_HOST.

    SMTP_HOST=127.0.0.1:1025 actonce dev mail_agent.py:agent
    actonce submit welcome '"ann@example.org"' --key ann    # in a second terminal

SMTP can neither look a mail up nor deduplicate it. So if a mail is in doubt, its task waits for an operator.
`actonce doubts list` shows the mail's short key, which is in its Message-ID. Search the mail server's log for that key,
and answer with `actonce doubts resolve`.
"""

import os
import smtplib
from email.message import EmailMessage

from actonce import Agent, Context, Effect, idempotency_key

agent = Agent("welcome")

# The function sends one mail over one connection. So it is `atomic`: if it cannot connect, it is simply tried again.
MAIL = Effect("mail", atomic=True, refusals=(smtplib.SMTPRecipientsRefused, smtplib.SMTPSenderRefused), short_key=True)


def send_welcome(to: str) -> None:
    message = EmailMessage()
    message["From"] = "shop@example.org"
    message["To"] = to
    message["Message-ID"] = f"<{idempotency_key()}@example.org>"
    message.set_content("Welcome!")
    with smtplib.SMTP(os.environ["SMTP_HOST"], timeout=30) as server:
        server.send_message(message)


@agent.task("welcome")
async def welcome(ctx: Context, to: str) -> None:
    await ctx.effect(MAIL, send_welcome, to)
