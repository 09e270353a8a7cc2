from decimal import Decimal

from refund_desk.db import Order


def euros(amount: Decimal) -> str:
    return f"{amount} euros"


def received(order: Order) -> str:
    return f"We have your request to return the {order.item}. You will hear from us within 5 days."


def question(order: Order, total: Decimal, orders: int) -> str:
    return f"Refund {euros(total)} to {order.email} for the {order.item}? Orders so far: {orders}."


def paid(total: Decimal) -> str:
    return f"We have refunded {euros(total)}."
