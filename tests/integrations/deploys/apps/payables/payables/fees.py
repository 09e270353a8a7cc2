from decimal import Decimal

TRANSFER_FEE = Decimal("0.35")
EARLY_DISCOUNT = Decimal("0.02")


def payable(amount: str) -> Decimal:
    return (Decimal(amount) * (1 - EARLY_DISCOUNT) + TRANSFER_FEE).quantize(Decimal("0.01"))
