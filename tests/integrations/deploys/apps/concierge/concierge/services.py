from decimal import Decimal

from concierge import outside


def hold_room(guest: str, room: str, minutes: int) -> str:
    return outside.call("hold", guest, room=room, minutes=minutes)


def charge(guest: str, room: str, nights: int, amount: Decimal) -> str:
    return outside.call("charge", guest, approved={"room": room, "nights": nights, "amount": amount})
