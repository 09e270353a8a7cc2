"""Forty edits of a normal week. They were written before any of them ran: do not tune them to the outcome."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Edit:
    name: str
    changes: tuple[tuple[str, str, str], ...]
    """Each is a module, a text that it holds once, and what replaces that."""

    def apply(self, package: Path) -> None:
        for module, old, new in self.changes:
            path = package / module
            source = path.read_text(encoding="utf-8")
            if source.count(old) != 1:
                raise ValueError(f"{self.name}: {module} holds {old!r} {source.count(old)} times")
            path.write_text(source.replace(old, new), encoding="utf-8")


def edit(name: str, *changes: tuple[str, str, str]) -> Edit:
    return Edit(name, changes)


NO_EDIT = edit("no edit")

REFUND_DESK = (
    edit("raise the restocking fee", ("pricing.py", 'Decimal("0.05")', 'Decimal("0.07")')),
    edit("format amounts with a sign and commas", ("texts.py", 'f"{amount} euros"', 'f"€{amount:,.2f}"')),
    edit(
        "reword the question",
        (
            "texts.py",
            'f"Refund {euros(total)} to {order.email} for the {order.item}? Orders so far: {orders}."',
            'f"{order.email} ({orders} orders) returns the {order.item}. Pay back {euros(total)}?"',
        ),
    ),
    edit("promise an answer in 3 days", ("texts.py", "within 5 days", "within 3 working days")),
    edit(
        "log the quote",
        (
            "agent.py",
            "\n    text = texts",
            '\n    log.info("quoted %s for %s", quote.total, order.id)\n    text = texts',
        ),
    ),
    edit(
        "add a docstring and a comment",
        (
            "agent.py",
            "request: Request) -> str:\n",
            'request: Request) -> str:\n    """Take an article back, and pay once a clerk agrees."""\n'
            "    # The label goes out first, because the carrier is slow.\n",
        ),
    ),
    edit(
        "add a fraud check before the question",
        ("services.py", "def pay_back(", "def is_blocked(email: str) -> bool:\n    return False\n\n\ndef pay_back("),
        (
            "agent.py",
            "    quote = pricing.quote(order)\n",
            '    if await ctx.step("fraud", services.is_blocked, order.email):\n'
            '        return "blocked"\n'
            "    quote = pricing.quote(order)\n",
        ),
    ),
    edit("rename the first step", ("agent.py", 'ctx.step("load",', 'ctx.step("load order",')),
    edit("rename the label effect", ("agent.py", 'ctx.effect("label",', 'ctx.effect("return label",')),
    edit(
        "tell the desk after paying",
        (
            "agent.py",
            '    log.info("refunded',
            '    await ctx.post("desk", {"template": "closed", "ref": order.id, "text": "Paid."})\n'
            '    log.info("refunded',
        ),
    ),
    edit("give clerks five days", ("settings.py", '"2d"', '"5d"')),
    edit(
        "add a field to the order",
        ("db.py", "    has_voucher: bool\n", '    has_voucher: bool\n    currency: str = "EUR"\n'),
    ),
    edit(
        "move the question into a helper",
        (
            "agent.py",
            '    await ctx.post("desk", {"template": "question", "ref": order.id, "text": text, "signal": "approval"})'
            "\n    try:\n"
            '        approved = await ctx.wait_for("approval", timeout=settings.APPROVAL_TIMEOUT)\n',
            "    try:\n        approved = await ask_clerk(ctx, order.id, text)\n",
        ),
        (
            "agent.py",
            '@agent.task("expect_parcel"',
            "async def ask_clerk(ctx: Context, ref: str, text: str) -> bool:\n"
            '    await ctx.post("desk", {"template": "question", "ref": ref, "text": text, "signal": "approval"})\n'
            '    return await ctx.wait_for("approval", timeout=settings.APPROVAL_TIMEOUT)\n\n\n'
            '@agent.task("expect_parcel"',
        ),
    ),
    edit(
        "tell the warehouse who sends the parcel",
        ("agent.py", '"item": order.item})', '"item": order.item, "sender": order.email})'),
        ("agent.py", "Expect: {parcel['item']}", "Expect: {parcel['item']} from {parcel.get('sender')}"),
    ),
)

CONCIERGE = (
    edit("make the prompt friendlier", ("prompts.py", "the Hotel Linde.", "the Hotel Linde. Be warm, and be brief.")),
    edit("switch the model", ("settings.py", '"gpt-4o-mini"', '"gpt-4.1-mini"')),
    edit("lower the temperature", ("llm.py", "temperature=0.2", "temperature=0, max_tokens=300")),
    edit("raise the city tax", ("pricing.py", 'Decimal("3.50")', 'Decimal("4.20")')),
    edit(
        "reword the question",
        (
            "agent.py",
            "Book the {offer.room} for {stay.nights} nights at {price} euros?",
            "Shall I reserve the {offer.room} for {stay.nights} nights? That is {price} euros with taxes.",
        ),
    ),
    edit(
        "reword the streamed text", ("agent.py", "The {offer.room} is free. ", "Good news: we have the {offer.room}. ")
    ),
    edit(
        "log the token usage",
        ("agent.py", "from actonce import", "import logging\n\nfrom actonce import"),
        ("agent.py", "models.set_up()\n", "log = logging.getLogger(__name__)\nmodels.set_up()\n"),
        (
            "agent.py",
            "    stay = llm",
            '    log.info("%s used %s", guest, completion.usage.total_tokens)\n    stay = llm',
        ),
    ),
    edit(
        "run a formatter with shorter lines",
        (
            "agent.py",
            'ctx.step("model", llm.complete, llm.client, settings.MODEL, messages)',
            'ctx.step(\n        "model", llm.complete, llm.client, settings.MODEL, messages\n    )',
        ),
        (
            "agent.py",
            '{"type": "approval", "question": f"Book the {offer.room} for {stay.nights} nights at {price} euros?"}',
            '\n        {\n            "type": "approval",\n'
            '            "question": f"Book the {offer.room} for {stay.nights} nights at {price} euros?",\n'
            "        }\n    ",
        ),
    ),
    edit(
        "moderate the message first",
        (
            "llm.py",
            "async def complete(",
            "async def is_abuse(text: str) -> bool:\n    return False\n\n\nasync def complete(",
        ),
        (
            "agent.py",
            "    history = ctx",
            '    if await ctx.step("moderate", llm.is_abuse, message["text"]):\n'
            '        return "I cannot help with that."\n'
            "    history = ctx",
        ),
    ),
    edit(
        "retry the model",
        ("agent.py", "CallableSink, Context\n", "CallableSink, Context, Step\n"),
        ("agent.py", 'ctx.step("model",', 'ctx.step(Step("model", retries=3, timeout="30s"),'),
    ),
    edit(
        "post each lead to the CRM",
        (
            "agent.py",
            "    price = pricing",
            '    await ctx.post("crm", {"template": "lead", "ref": guest, "text": offer.room})\n    price = pricing',
        ),
    ),
    edit("rename the charge effect", ("agent.py", 'ctx.effect("charge",', 'ctx.effect("charge card",')),
    edit("send the model more history", ("agent.py", "history.last(20)", "history.last(40)")),
)

PAYABLES = (
    edit("add a rule to the prompt", ("prompts.py", "tell the supplier.", "tell the supplier.\nNever pay one twice.")),
    edit("reword the task's prompt", ("prompts.py", "Please settle invoice {invoice}.", "Settle {invoice} today.")),
    edit("switch the model", ("settings.py", '"gpt-4o"', '"gpt-4.1"')),
    edit(
        "add a tool",
        ("tools.py", "TOOLS = {", "def list_invoices() -> dict:\n    return INVOICES\n\n\nTOOLS = {"),
        (
            "tools.py",
            "ask_to_mail),\n",
            'ask_to_mail),\n    "list_invoices": Tool(list_invoices, "List the open invoices.", ()),\n',
        ),
    ),
    edit("describe a tool better", ("tools.py", '"Pay an invoice."', '"Pay an invoice by SEPA transfer, in euros."')),
    edit(
        "return more from a tool",
        ("tools.py", "return INVOICES[invoice]", 'return {**INVOICES[invoice], "currency": "EUR"}'),
    ),
    edit("raise the transfer fee", ("fees.py", 'Decimal("0.35")', 'Decimal("0.50")')),
    edit("reword the mail's question", ("tools.py", "Write to {to}: {text}", "May I send this to {to}? {text}")),
    edit("allow more rounds", ("settings.py", "MAX_ROUNDS = 8", "MAX_ROUNDS = 12")),
    edit(
        "log each tool call",
        ("agent.py", "import json\n", "import json\nimport logging\n"),
        ("agent.py", "agent = Agent(", "log = logging.getLogger(__name__)\nagent = Agent("),
        (
            "agent.py",
            "    if tool.question is",
            '    log.info("tool %s: %s", name, arguments)\n    if tool.question is',
        ),
    ),
    edit("rename the model step", ("agent.py", 'ctx.step("model",', 'ctx.step("think",')),
    edit("reword the first post", ("agent.py", "Working on {invoice}.", ":hourglass: Looking at {invoice}")),
    edit(
        "add a summary step at the end",
        (
            "llm.py",
            "async def complete(",
            "def summarize(text: str) -> str:\n    return text[:80]\n\n\nasync def complete(",
        ),
        (
            "agent.py",
            '            await ctx.post("slack", {"template": "finished", "ref": invoice, "text": message.content})\n',
            '            summary = await ctx.step("summary", llm.summarize, message.content)\n'
            '            await ctx.post("slack", {"template": "finished", "ref": invoice, "text": summary})\n',
        ),
    ),
)
