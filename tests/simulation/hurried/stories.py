"""What happens to each handler, and what should come of it.

The oracle is the same with and without a replay. Each also holds in a run without one, in which the world moves alike.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tests.simulation.hurried.bots import billing, booking, mail, reports, shop, support
from tests.simulation.hurried.outside import folder, next_day, pages, posted, sql


@dataclass(frozen=True)
class Story:
    handler: Callable[..., Any]
    payload: object
    oracle: Callable[[Any, list[str]], bool]
    """Whether the result, the texts posted to the chat and the outside world are as they should be."""
    meanwhile: Callable[[], object] = lambda: None
    """How the world moves on, during the first wait or at `crash_at`."""
    signal: tuple[str, object] | None = None
    """The name and value of the answer. A function stands for the value that it returns."""
    crash_at: str | None = None
    """Where the replica crashes. If None, the replay comes from a long wait."""

    @property
    def name(self) -> str:
        return self.handler.__name__


def column(statement: str) -> list[Any]:
    return [value for (value,) in sql(statement)]


STORIES = [
    Story(
        shop.checkout,
        {"customer": "ada", "item": "lamp", "quantity": 2},
        lambda result, chat: result == "charged 80" and posted("/charges") == [{"customer": "ada", "amount": 80}],
        meanwhile=lambda: sql("update products set price = 55"),
        signal=("confirm", True),
    ),
    Story(
        shop.reserve_stock,
        {"item": "lamp", "quantity": 2},
        lambda result, chat: result == "shipped" and column("select stock from products") == [3, 2],
        signal=("paid", True),
    ),
    Story(
        shop.place_order,
        "lamp",
        lambda result, chat: column("select id from orders") == [result] and chat == [f"Order {result} has shipped"],
        signal=("packed", True),
    ),
    Story(
        shop.abandoned_cart,
        "ada",
        lambda result, chat: result == "bought" and chat == [],
        meanwhile=lambda: sql("update carts set bought = 1"),
    ),
    Story(
        shop.give_coupon,
        "ada",
        lambda result, chat: column("select code from coupons") == [result] == [text[-8:] for text in chat],
        crash_at="after step store",
    ),
    Story(
        support.triage,
        {"text": "I was charged twice"},
        lambda result, chat: result == "billing" and chat[1:] == ["Refunded."],
        signal=("reply", "Refunded."),
    ),
    Story(
        support.assign,
        "T-7",
        lambda result, chat: result == "T-7 solved by kim" and column("select solved from staff") == [1, 0],
        signal=("solved", True),
    ),
    Story(
        support.investigate,
        "I was charged twice",
        lambda result, chat: result == {"priority": "high", "notes": ["customer was charged twice", "refund it"]},
        signal=("comment", "refund it"),
    ),
    Story(
        support.nudge,
        7,
        lambda result, chat: result == {"nudges": 1} and len(chat) == 1,
        meanwhile=lambda: pages.update({"/tickets/7": {"status": "closed"}}),
    ),
    Story(
        support.answer_faq,
        "returns",
        lambda result, chat: chat == [result] and result.startswith("Good question! You have"),
        meanwhile=lambda: (folder() / "faq.json").write_text('{"returns": "You have 14 days."}'),
        crash_at="after step model",
    ),
    Story(
        booking.first_free_slot,
        "ada",
        lambda result, chat: result == "09:00" and posted("/bookings") == [{"patient": "ada", "slot": "09:00"}],
        meanwhile=lambda: pages["/slots"].insert(0, "08:00"),
        signal=("answer", True),
    ),
    Story(
        booking.remind,
        {"name": "Ada", "in_hours": 24},
        lambda result, chat: result == "reminded" and len(chat) == 1,
    ),
    Story(
        booking.hotel,
        "oslo",
        lambda result, chat: result == "booked as ref-1" and posted("/bookings") == [{"hotel": "Fjord", "price": 130}],
        meanwhile=lambda: pages.update({"/rooms/oslo": {"hotel": "Grand", "price": 300}}),
        signal=("answer", True),
    ),
    Story(
        booking.offer_seat,
        "Friday",
        lambda result, chat: result == "ada" and column("select name from waitlist") == ["bob", "cyd", "dan"],
        meanwhile=lambda: sql("insert into waitlist values ('dan')"),
        signal=("answer", True),
    ),
    Story(
        booking.table_for_tomorrow,
        "ada",
        lambda result, chat: column("select day from reservations") == [result] and chat == [f"See you on {result}"],
        meanwhile=next_day,
        signal=("host", True),
    ),
    Story(
        billing.refund,
        {"customer": "ada", "amount": 80},
        lambda result, chat: result == "rejected" and posted("/payments") == [],
        meanwhile=lambda: (folder() / "policy.json").write_text('{"refund_limit": 100}'),
        signal=("approval", False),
    ),
    Story(
        billing.invoice,
        "ada",
        lambda result, chat: column("select number from invoices") == [41, 42] and chat == ["Please pay invoice 42"],
        signal=("checked", True),
    ),
    Story(
        billing.dunning,
        41,
        lambda result, chat: result == "paid before the firm reminder" and len(chat) == 1,
        meanwhile=lambda: sql("update invoices set paid = 1"),
    ),
    Story(
        billing.pay_abroad,
        {"supplier": "acme", "euros": 200, "currency": "USD"},
        lambda result, chat: posted("/payments") == [{"to": "acme", "amount": result["paid"]}],
        meanwhile=lambda: pages.update({"/rates": {"USD": 1.2}}),
    ),
    Story(
        billing.payout,
        {"name": "bob", "balance": 300},
        lambda result, chat: len(posted("/payments")) == len(chat) == 1,
        crash_at="after post chat",
    ),
    Story(
        mail.newsletter,
        "owls are back",
        lambda result, chat: (
            sorted(sent["to"][:3] for sent in posted("/mail")) in (["bob", "cyd", "dan"], ["ada", "bob", "cyd", "dan"])
            and result == len(posted("/mail"))
        ),
        meanwhile=lambda: sql("insert into subscribers values ('ada@example.com')"),
        crash_at="after step send#2",
    ),
    Story(
        mail.onboard,
        "ada@example.com",
        lambda result, chat: [sent["text"] for sent in posted("/mail")] == ["Welcome!", "Three tips to get started"],
    ),
    Story(
        mail.reply_with_approval,
        {"from": "ada@example.com", "text": "thank you"},
        lambda result, chat: result == "sent" and len(posted("/mail")) == len(chat) == 1,
        signal=("approval", True),
    ),
    Story(
        mail.sort_inbox,
        None,
        lambda result, chat: result == 3 and chat == ["ABOUT THE INVOICE\nABOUT THE PARTY\nABOUT THE QUESTION"],
        crash_at="after step summarise party.txt",
    ),
    Story(
        mail.verify_address,
        "ada@example.com",
        lambda result, chat: result == "verified",
        signal=("code", lambda: posted("/mail")[-1]["text"][-9:]),
    ),
    Story(
        reports.daily_sales,
        None,
        lambda result, chat: (
            result in ("2 sales, 200 euros. We sold 200 euros' worth.", "3 sales, 250 euros. We sold 250 euros' worth.")
        ),
        meanwhile=lambda: sql("insert into sales values (50)"),
        signal=("publish", True),
    ),
    Story(
        reports.export_sales,
        None,
        lambda result, chat: posted("/uploads") == [{"sales.csv": "120\n80\n"}],
        signal=("publish", True),
    ),
    Story(
        reports.funnel,
        None,
        lambda result, chat: chat == ["Yesterday 30 of 900 visitors signed up"],
        meanwhile=lambda: pages.update({"/metrics/visits": 12, "/metrics/signups": 1}),
    ),
    Story(
        reports.collect_metrics,
        ["visits", "signups"],
        lambda result, chat: chat == ["visits: 900\nsignups: 30"],
        crash_at="before step collect",
    ),
    Story(
        reports.archive_report,
        "All is well.",
        lambda result, chat: (folder() / result).exists() and chat == [f"The report is in {result}"],
        meanwhile=next_day,
        signal=("publish", True),
    ),
]
