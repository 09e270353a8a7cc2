from decimal import Decimal

import attrs

from refund_desk import db

RESTOCKING_RATE = Decimal("0.05")
RETURN_POSTAGE = Decimal("4.90")
CENT = Decimal("0.01")


@attrs.define
class Quote:
    order: str
    goods: Decimal
    fees: Decimal

    @property
    def total(self) -> Decimal:
        return (self.goods - self.fees).quantize(CENT)


def quote(order: db.Order) -> Quote:
    return Quote(order.id, order.price, order.price * RESTOCKING_RATE + RETURN_POSTAGE)


def deduct_voucher(quote: Quote) -> None:
    quote.goods -= db.voucher_value(quote.order)
