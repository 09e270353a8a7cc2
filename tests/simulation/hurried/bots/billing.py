"""An accounts department's handlers."""

import json

import requests
from tests.simulation.hurried.outside import api, folder, sql


def policy():
    with open(folder() / "policy.json") as file:
        return json.load(file)


def pay(to, amount):
    return requests.post(api("/payments"), json={"to": to, "amount": amount}).json()["id"]


async def refund(ctx, claim):
    if claim["amount"] > policy()["refund_limit"]:
        await ctx.post("chat", {"text": f"Refund {claim['amount']} to {claim['customer']}?"})
        if not await ctx.wait_for("approval"):
            return "rejected"
    await ctx.step("pay", pay, claim["customer"], claim["amount"])
    return "refunded"


async def invoice(ctx, customer):
    number = sql("select max(number) from invoices")[0][0] + 1

    def create():
        sql("insert into invoices values (?, ?, 0)", number, customer)

    await ctx.step("create", create)
    await ctx.wait_for("checked")
    await ctx.post("chat", {"text": f"Please pay invoice {number}"})
    return number


def is_paid(number):
    return bool(sql("select paid from invoices where number = ?", number)[0][0])


async def dunning(ctx, number):
    for tone in ("friendly", "firm", "final"):
        if await ctx.step("check", is_paid, number):
            return f"paid before the {tone} reminder"
        await ctx.post("chat", {"text": f"A {tone} reminder of invoice {number}"})
        await ctx.sleep("1d")
    return "unpaid"


async def pay_abroad(ctx, bill):
    rate = requests.get(api("/rates")).json()[bill["currency"]]  # noqa: ASYNC210
    amount = round(bill["euros"] * rate, 2)
    await ctx.step("pay", pay, bill["supplier"], amount)
    await ctx.sleep("1d")  # until the bank has settled
    ctx.memory.counter("payments").add(1)
    return {"paid": amount, "rate": rate}


def payout(ctx, seller):
    reference = pay(seller["name"], seller["balance"])
    ctx.post("chat", {"text": f"We have sent you {seller['balance']} euros"})
    return reference
