import logging
from dataclasses import dataclass

from sqlalchemy.orm import Session

from actonce import Agent, CallableSink, Context, WaitTimeout
from refund_desk import db, outside, pricing, services, settings, texts

log = logging.getLogger(__name__)
db.set_up()

agent = Agent("refund-desk")
agent.sink("mail", CallableSink(outside.publish))
agent.sink("desk", CallableSink(outside.publish))
agent.sink("warehouse", CallableSink(outside.publish))


@dataclass
class Request:
    order: str
    complaint: str = ""


@agent.task("refund", **settings.TASK_OPTIONS)
async def refund(ctx: Context, request: Request) -> str:
    order = await ctx.step("load", db.load_order, request.order)
    await ctx.post("mail", {"template": "received", "ref": order.id, "text": texts.received(order)})
    await ctx.effect("label", services.create_label, order.id, order.email)
    await ctx.spawn("expect_parcel", {"order": order.id, "item": order.item})
    if request.complaint:
        with Session(db.engine) as session:
            await ctx.step("complaint", db.save, session, db.Complaint(order=order.id, text=request.complaint))
    quote = pricing.quote(order)
    if order.has_voucher:
        await ctx.step("voucher", pricing.deduct_voucher, quote)
    orders = await ctx.step("history", db.count_orders, order.email)

    text = texts.question(order, quote.total, orders)
    await ctx.post("desk", {"template": "question", "ref": order.id, "text": text, "signal": "approval"})
    try:
        approved = await ctx.wait_for("approval", timeout=settings.APPROVAL_TIMEOUT)
    except WaitTimeout:
        return "expired"
    if not approved:
        return "declined"

    await ctx.effect("pay", services.pay_back, order.id, order.email, quote.total)
    await ctx.post("mail", {"template": "paid", "ref": order.id, "text": texts.paid(quote.total)})
    log.info("refunded %s", order.id)
    return f"refunded {quote.total}"


@agent.task("expect_parcel", **settings.TASK_OPTIONS)
async def expect_parcel(ctx: Context, parcel: dict) -> None:
    await ctx.post("warehouse", {"template": "parcel", "ref": parcel["order"], "text": f"Expect: {parcel['item']}"})
