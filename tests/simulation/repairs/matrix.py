"""Ordinary repairs of a task that pays: each form of a payment, in each state, after each change, on each path.

A task looks up accounts in a step, pays, and books. It fails or waits. Someone changes the code or the data. Then an
operator retries it, or it goes on by itself. Only the bank's books and the task's result judge a cell.

What is right, in every cell:

- Nobody is paid twice, and no mail goes twice. A payment that `--repeat` names is made exactly once more.
- What the bank pays after the repair is what the repaired code orders.
- A task that is done has paid everyone and sent every mail. Its result equals what the bank has paid, unless the
  operator has accepted the differences from a payment that was finished.
- So a task *must stop* if the repaired code orders something else than the bank has paid, and the operator has neither
  accepted nor repeated that. Any other task *should go on*: if it stops, that is safe, but costs the operator time.

A stopped task is then repaired by the commands that its error prints: see `commands.py`.
"""

import re
from itertools import product

from tests.simulation.repairs.commands import follow, load_module

from actonce import ActonceError, NonRetryable, SinkRefused
from actonce.testing import Harness

SOURCE = """
import asyncio
from actonce import Agent, CallableSink, Context, Effect, EffectFailed, NonRetryable, idempotency_key
#IMPORT
agent = Agent("payables")
for name in ("bank", "bank2"):
    agent.sink(name, CallableSink(lambda order, key: BANK.transfer(order, key)))
agent.sink("spare", CallableSink(lambda order, key: BANK.paid.append(order)))
agent.sink("mail", CallableSink(lambda mail, key: BANK.mails.append(mail["text"])))
MEMO = "Invoice"
CENTS = 30000
IBANS = {"ann": "DE11ANN", "bob": "DE11BOB", "cem": "DE11CEM"}

async def look_up():
    return [[vendor, BANK.ibans.get(vendor) or IBANS[vendor]] for vendor in BANK.vendors]

async def check(place):
    BANK.check(place)

async def transfer(order):
    BANK.transfer(order, idempotency_key())

async def post(ctx, order):
    await ctx.post("bank", order)
    return order

async def gate(ctx, place):
    if place == BANK.sleeps_at:
        await ctx.sleep("1h")
    await ctx.step("check", check, place)

async def settle(ctx, vendor, iban):
    await gate(ctx, vendor)
    #BEFORE
    outcome = await ACTION
    #AFTER
    return outcome if isinstance(outcome, dict) else order

for kind in ("pay", "transfer"):
    agent.task(kind)(post)

@agent.task("invoice", retry_for="3h")
async def invoice(ctx, _):
    accounts = await ctx.step("accounts", look_up)
    orders = []
FLOW
    await gate(ctx, "book")
    return orders
"""
ORDER = '(order := {"to": vendor, "iban": iban, "cents": CENTS, "memo": MEMO})'
ACTIONS = {
    "post": 'ctx.post("bank", ORDER)',
    "keyed post": 'ctx.post("bank", ORDER, key=f"v1-{vendor}")',
    "effect": 'ctx.effect("pay", transfer, ORDER)',
    "keyed effect": 'ctx.effect(Effect("pay", key=f"v1-{vendor}"), transfer, ORDER)',
    "post in a step": 'ctx.step("pay", post, ctx, ORDER)',
    "child": 'ctx.gather(await ctx.spawn("pay", ORDER))',
}
FLOWS = {  # the vendors, the one with the trouble, and the code
    "alone": (["ann"], "ann", "orders.append(await settle(ctx, *accounts[0]))"),
    "loop": (["ann", "bob"], "bob", """for vendor, iban in accounts:
    orders.append(await settle(ctx, vendor, iban))"""),
    "loop past errors": (["ann", "bob"], "ann", """errors = []
for vendor, iban in accounts:
    try:
        orders.append(await settle(ctx, vendor, iban))
    except Exception as error:
        errors.append(error)
if errors:
    raise errors[0]"""),
    "branches": (["ann", "bob"], "ann", """branches = [settle(ctx, vendor, iban) for vendor, iban in accounts]
orders = await asyncio.gather(*branches, return_exceptions=True)
for error in (one for one in orders if isinstance(one, BaseException)):
    raise error"""),
    "apology": (["ann"], "ann", """try:
    orders.append(await settle(ctx, *accounts[0]))
    await gate(ctx, "book")
except (NonRetryable, ConnectionError):
    await ctx.post("mail", {"text": "sorry"})
    raise"""),
    "fallback": (["ann"], "ann", """try:
    orders.append(await settle(ctx, *accounts[0]))
except EffectFailed:
    vendor, iban = accounts[0]
    await ctx.post("spare", ORDER)
    orders.append(order)
await gate(ctx, "fallback")"""),
    "tool": (["ann"], "ann", """async def model(ctx, messages):
    if messages[-1]["role"] == "tool":
        return {"content": messages[-1]["content"]}
    arguments = json.dumps({"vendor": accounts[0][0], "iban": accounts[0][1]})
    return {"tool_calls": [{"id": "1", "function": {"name": "settle", "arguments": arguments}}]}
answer = await run_turn(ctx, "Pay", prompt="You pay.", tools=[settle], client=model, model="fake")
if not answer.startswith("{"):
    raise NonRetryable(answer)
orders.append(json.loads(answer))"""),
}  # fmt: skip
FORMS = [
    *product(ACTIONS, ["alone"]),
    *product(["post", "keyed effect"], ["loop"]),
    ("post", "loop past errors"),
    *product(["post", "effect"], ["branches"]),
    ("post", "apology"),
    ("post", "fallback"),
    ("post", "tool"),
]
STATES = ["finished", "refused", "not reached"]
MAIL = 'await ctx.post("mail", {"text": f"notice {vendor}"})'
CHANGES = {  # the edits of the source, as old and new text; None is no deploy
    "nothing": None,
    "other code": {},
    "a text constant": {'"Invoice"': '"Supplier payment"'},
    "a number constant": {"30000": "31000"},
    "the call's text": {'"memo": MEMO}': '"memo": MEMO, "unit": "EUR"}'},
    "a step's code": {"DE11": "DE22"},
    "a step's data": None,
    "an item in front": None,
    "renamed": {'post("bank"': 'post("bank2"', '("pay", t': '("transfer", t', '("pay", k': '("transfer", k',
                'step("pay"': 'step("transfer"', 'spawn("pay"': 'spawn("transfer"'},
    "another key": {"v1-": "v2-"},
    "mail added before": {"#BEFORE": MAIL},
    "mail added after": {"#AFTER": MAIL},
    "mail before removed": {MAIL: ""},
    "mail after removed": {MAIL: ""},
    "loop reversed": {"in accounts": "in reversed(accounts)"},
}  # fmt: skip
PATHS = {  # the options of the operator's retry; the last two paths have no operator
    "plain": {},
    "--from": {"from_step": "accounts"},
    "--repeat": {"repeat": ...},
    "--from --repeat": {"from_step": "accounts", "repeat": ...},
    "--accept": {"accept_differences": True},
    "--from --accept": {"from_step": "accounts", "accept_differences": True},
    "automatic retry": None,
    "wake-up": None,
}
IN_STEP = ("a step's code", "a step's data", "an item in front")


def is_cell(action: str, flow: str, state: str, change: str, path: str) -> bool:
    """Leave out what cannot happen, or what another cell shows."""
    is_several = len(FLOWS[flow][0]) > 1
    return not (
        (change in ("loop reversed", "an item in front") and not is_several)
        or (change == "another key" and "keyed" not in action)
        or (change in IN_STEP and "--from" not in path)
        or (path.startswith("--from --") and change not in IN_STEP)
        or (path == "--repeat" and change not in ("nothing", "a text constant", "a number constant", "renamed"))
        or (change == "nothing" and path not in ("plain", "--from", "--repeat"))
        or (change == "a number constant" and path in ("--from", "wake-up"))
        or (change == "the call's text" and path in ("--from", "automatic retry"))
        or (change.startswith("mail") and (path == "wake-up" or (state == "refused" and path != "plain")))
        or (change in ("mail added after", "mail before removed") and path not in ("plain", "automatic retry"))
        or (state == "not reached" and ("--repeat" in path or not (is_several or (action, flow) == ("post", "alone"))))
        or (state == "refused" and (path == "wake-up" or action == "child"))
        or (flow == "fallback" and (state != "refused" or change not in ("nothing", "other code")))
        or (flow == "fallback" and path not in ("plain", "--from", "automatic retry"))
        or (state == "refused" and flow == "tool" and "--from" not in path and PATHS[path] is not None)
        or (state == "finished" and (flow == "tool" or action == "post in a step") and path == "--repeat")
    )


class Bank:
    """The world outside. It does not deduplicate."""

    def __init__(self, vendors: list[str], state: str, troubled: str, path: str) -> None:
        self.vendors, self.ibans, self.paid, self.mails, self.keys = list(vendors), {}, [], [], {}
        place = {"finished": "book", "not reached": troubled}.get(state, "fallback")
        self.sleeps_at, self.fails_at = (place, None) if path == "wake-up" else (None, place)
        self.refuses = troubled if state == "refused" else None
        self.is_lasting = PATHS[path] is not None

    def check(self, place: str) -> None:
        if place == self.fails_at:
            raise NonRetryable("a bug") if self.is_lasting else ConnectionError("an outage")

    def transfer(self, order: dict, key: str) -> str:
        self.keys[order["to"]] = key
        if order["to"] == self.refuses:
            raise SinkRefused("not now", permanent=self.is_lasting)
        self.paid.append(dict(order))
        return "paid"


def load(folder, action: str, flow: str, change: str, *, is_new: bool):
    source = SOURCE.replace("ACTION", ACTIONS[action]).replace("FLOW", re.sub("(?m)^", "    ", FLOWS[flow][2]))
    source = source.replace("ORDER", ORDER)
    if flow == "tool":
        source = source.replace("#IMPORT", "import json\nfrom actonce.loop import run_turn")
        source = source.replace("def settle(ctx, vendor, iban)", "def settle(ctx, vendor: str, iban: str)")
    if change.endswith("removed"):
        source = source.replace(f"#{change.split()[1].upper()}", MAIL)
    for old, new in CHANGES[change].items() if is_new else ():
        source = source.replace(old, new)
    return load_module(folder, source + "VERSION = 2\n" * is_new)


def ordered(vendor: str, change: str) -> dict:
    """What the repaired code orders."""
    order = {"to": vendor, "iban": f"DE{22 if change in IN_STEP[:2] else 11}{vendor.upper()}"}
    order["cents"] = 31000 if change == "a number constant" else 30000
    order["memo"] = "Supplier payment" if change == "a text constant" else "Invoice"
    return order | ({"unit": "EUR"} if change == "the call's text" else {})


def run(folder, action: str, flow: str, state: str, change: str, path: str, *, reads: bool) -> list[str]:
    """Return the faults of one cell. With `reads`, the operator compares the two actions of a stop before answering."""
    vendors, troubled, _ = FLOWS[flow]
    bank, options, repeated = Bank(vendors, state, troubled, path), dict(PATHS[path] or {}), []
    old = load(folder, action, flow, change if change.endswith("removed") else "nothing", is_new=False)
    new = old if CHANGES[change] is None else load(folder, action, flow, change, is_new=True)
    old.BANK = new.BANK = bank
    with Harness(old.agent, sinks=old.agent.sinks) as bot:
        task = bot.submit("invoice", key=1)
        if (task.state == "failed") != bank.is_lasting or task.state == "done":
            return []  # a tool's error goes to the model, so no retry follows
        before, mailed = list(bank.paid), len(bank.mails)
        bank.fails_at = bank.refuses = None
        if change == "a step's data":
            bank.ibans = {vendor: f"DE22{vendor.upper()}" for vendor in vendors}
        if change == "an item in front":
            bank.vendors.insert(0, "cem")
        if new is not old:
            bot.deploy(new.agent)
        if "repeat" in options:
            repeated = vendors if state == "finished" else [troubled]
            children = [one.id for one in bot.tasks("pay")]
            options["repeat"] = children or [bank.keys[vendor] for vendor in repeated]
        try:
            if bank.is_lasting:
                task.retry(**options)
            result, error = task.result(within="4h"), ""
        except (ActonceError, AssertionError) as stop:
            result, error = None, str(stop)
        faults = judge(bank, (action, flow, change), options, before, mailed, repeated, result, error)
        if error and not faults:
            follow(task, is_same=is_same_action if reads else None)
            faults = judge_ending(bank, flow, change, before, repeated, must_pay_all=reads)
    return faults


def is_same_action(finished: str, new: str) -> bool:
    subject = re.compile(r'"to": "\w+"|notice \w+|sorry')
    return subject.findall(finished) == subject.findall(new)


def judge_ending(bank, flow, change, before, repeated, *, must_pay_all) -> list[str]:
    """An operator who calls every two actions the same may leave a vendor unpaid, but must not pay one twice."""
    faults = []
    for vendor in bank.vendors:
        times = sum(order["to"] == vendor for order in bank.paid)
        if times > 1 + (vendor in repeated) or (must_pay_all and not times):
            faults.append(f"the commands pay {vendor} {times} times")
        if bank.mails.count(f"notice {vendor}") > 1:
            faults.append(f"the commands mail {vendor} twice")
    outdated = [order for order in bank.paid[len(before) :] if order != ordered(order["to"], change)]
    is_from_recorded_call = flow == "tool" and change in IN_STEP
    if outdated and not is_from_recorded_call:
        faults.append(f"the commands pay with old orders: {outdated}")
    return faults


def judge(bank, cell, options, before, mailed, repeated, result, error) -> list[str]:
    """Judge the state in which the repair has left the task, whether that is done or has stopped."""
    action, flow, change = cell
    # A finished step or tool call does not run again, so its result still shows the old order.
    is_inside = (flow == "tool" or action == "post in a step") and "from_step" not in options
    replayed = [one["to"] for one in before if is_inside]
    is_accepted = "accept_differences" in options
    due = {one: ordered(one, "nothing" if one in replayed and not is_accepted else change) for one in bank.vendors}
    differs = [one["to"] for one in before if one != due[one["to"]] and one["to"] not in repeated]
    faults = []
    for vendor, order in due.items():
        paid = [one for one in bank.paid if one["to"] == vendor]
        earlier = sum(one["to"] == vendor for one in before)
        times = earlier + 1 if vendor in repeated else 1
        if len(paid) > times:
            faults.append(f"pays {vendor} twice")
        elif any(one != order for one in paid[earlier:]):
            faults.append(f"pays {vendor} with the old order")
        elif not error and len(paid) < times:
            faults.append(f"never pays {vendor}")
        elif not error and paid[-1] not in result and not (is_accepted and vendor in differs):
            faults.append(f"reports another order for {vendor} than it has paid")
        mails = bank.mails.count(f"notice {vendor}")
        if mails > 1 or (not (mails or error or vendor in replayed) and "added" in change):
            faults.append(f"mails {vendor} {mails} times")
    if bank.mails[mailed:].count("sorry") and not error:
        faults.append("apologizes and succeeds")
    return faults
