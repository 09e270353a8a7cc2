"""One bot on Telegram, Slack and Discord: on each service whose token is in the environment.

    actonce install telegram slack discord
    export TELEGRAM_TOKEN=123456:ABC... SLACK_BOT_TOKEN=xoxb-... SLACK_APP_TOKEN=xapp-... DISCORD_TOKEN=...

    export ACTONCE_BOOTSTRAP_EXPECT=3 ACTONCE_JOIN=127.0.0.1:7421,127.0.0.1:7422,127.0.0.1:7423    # in each terminal
    actonce run assistant.py:agent --name a --listen 127.0.0.1:7421
    actonce run assistant.py:agent --name b --listen 127.0.0.1:7422
    actonce run assistant.py:agent --name c --listen 127.0.0.1:7423

Write to the bot, and kill replicas. It remembers each chat, and answers every message once and in order. Send it
a file, or say /forget. The bot answers only the ids in ALLOW, a list with commas, and logs the ids of all others.
Ids differ between the services, so a bot on several needs ALLOW=anyone.
"""

import os
from contextlib import suppress

from actonce import Agent, ConfigError, Context, WaitTimeout
from actonce.channels import AttachmentError, Channel, Message, escape_markdown

IDS = os.environ.get("ALLOW", "").replace(",", " ").split()
ALLOW = "anyone" if IDS == ["anyone"] else IDS

agent = Agent("assistant")


async def ask_model(history: list[str]) -> str:
    """Call your model here and return its Markdown."""
    return f"You said: {escape_markdown(history[-1])}\nI remember {len(history)} of your messages."


async def describe_files(channel: Channel, ctx: Context, message: Message) -> list[str]:
    lines = []
    for attachment in message.attachments:
        try:
            content = await channel.download(ctx, attachment)
            lines.append(f"({attachment.kind} of {len(content):,} bytes)")
        except AttachmentError as error:
            lines.append(f"({error})")
    return lines


async def offer_to_forget(channel: Channel, ctx: Context, message: Message) -> None:
    with suppress(WaitTimeout):
        if await channel.ask(ctx, message, "Forget this chat?", ["Forget", "Keep"], timeout="1m") == "Forget":
            await ctx.erase_conversation()


def serve(channel: Channel) -> None:
    @channel.on_message(retries=20, timeout="2m", conversation_idle="30d")
    async def answer(ctx: Context, message: Message) -> None:
        if message.text == "/forget":
            return await offer_to_forget(channel, ctx, message)
        history = ctx.conversation.list("history")
        if not history and message.thread_start is not None:
            history.append(message.thread_start.text)
        history.append(" ".join([message.text, *await describe_files(channel, ctx, message)]))
        text = await ctx.step("model", ask_model, history.last(20))
        await channel.reply(ctx, message, text, markdown=True)


if "TELEGRAM_TOKEN" in os.environ:
    from actonce.channels.telegram import Telegram

    serve(Telegram(agent, os.environ["TELEGRAM_TOKEN"], allow=ALLOW))

if "SLACK_BOT_TOKEN" in os.environ:
    from actonce.channels.slack import Slack

    serve(Slack(agent, os.environ["SLACK_BOT_TOKEN"], app_token=os.environ.get("SLACK_APP_TOKEN"), allow=ALLOW))

if "DISCORD_TOKEN" in os.environ:
    from actonce.channels.discord import Discord

    serve(Discord(agent, os.environ["DISCORD_TOKEN"], allow=ALLOW))

if not agent.tasks:
    raise ConfigError("set TELEGRAM_TOKEN, DISCORD_TOKEN, or SLACK_BOT_TOKEN and SLACK_APP_TOKEN")
