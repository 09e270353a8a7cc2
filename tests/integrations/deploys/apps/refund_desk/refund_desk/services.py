from decimal import Decimal

from refund_desk import outside


def create_label(order: str, email: str) -> str:
    return outside.call("label", order, email=email)


def pay_back(order: str, email: str, amount: Decimal) -> str:
    return outside.call("refund", order, approved={"email": email, "amount": amount})
