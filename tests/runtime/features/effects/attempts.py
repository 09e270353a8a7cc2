"""Attempts of an effect, and their takeover by another replica."""

from typing import Any

from tests.runtime.features.effects.room import Room, make_lab
from tests.runtime.harness import Lab

from actonce_crdt import Claim, Intent, Json, Receipt, pack_value

EFFECT = "post/k/#1"


async def attempt(room: Room, parts: Json, **options: Any) -> tuple[bool, Any, Lab]:
    lab = make_lab(room, **options)
    await lab.form()
    ok, result = await lab.outcome("post", parts)
    return ok, result, lab


async def taken_over(room: Room, body: str, *, receipt: bool) -> Lab:
    """The task was claimed by a replica that is gone, and that left an intent, and perhaps a receipt."""
    lab = make_lab(room)
    engine = await lab.form()
    ledger = engine.ledger
    ledger.write(Claim("post/k", ledger.stamp(), "gone", 3000, 1))
    ledger.write(Intent(EFFECT, ledger.stamp(), "gone", "post/k", 3, "room", pack_value(body)))
    if receipt:
        ledger.write(Receipt(EFFECT, ledger.stamp(), "gone", 3, pack_value("theirs")))
    return lab
