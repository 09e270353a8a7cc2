from decimal import Decimal

CITY_TAX = Decimal("3.50")
SERVICE_RATE = Decimal("0.04")


class Extras:
    def __init__(self) -> None:
        self.amount = Decimal(0)

    def add(self, wish: str) -> None:
        if "cot" in wish:
            self.amount += Decimal("15.00")


def total(rate: Decimal, nights: int) -> Decimal:
    rooms = rate * nights
    return (rooms + rooms * SERVICE_RATE + CITY_TAX * nights).quantize(Decimal("0.01"))
