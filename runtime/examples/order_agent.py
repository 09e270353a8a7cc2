"""An order with live progress, which its customer can change until it ships.

The feed plays the shipping service. Give each of the first two commands a terminal of its own:

    actonce feed --port 7430
    actonce dev order_agent.py:agent
    python order_agent.py

The last one is the customer. Each change that is answered is in the shipment, whichever replica dies meanwhile.
"""

import os
import time
from datetime import timedelta

from actonce import Agent, CallRefused, Context, HttpSink, IncomingCall, SyncClient, WrongState

SHIPPING = os.environ.get("FEED_URL", "http://127.0.0.1:7430/posts")
STAGES = ("picking", "packing", "labelling")
STAGE_TIME = timedelta(seconds=float(os.environ.get("ORDER_STAGE_S", "5")))
"""A timer stands in for the warehouse's work."""
COUNT_MAX = 10

agent = Agent("orders")
agent.sink("shipping", HttpSink(SHIPPING, lookup_url=SHIPPING + "?key={key}", lookup_lag_s=0, quote_key=False))


@agent.task("order", example={"tea": 2})
async def order(ctx: Context, items: dict[str, int]) -> dict[str, int]:
    """`items` has the count of each article. A replay gets the same calls again, and so rebuilds the same order."""
    for finished, stage in enumerate(STAGES):
        ctx.set_attributes(stage=stage, percent=100 * finished // len(STAGES))
        stage_ends = await ctx.now() + STAGE_TIME  # With a duration, each change would start the stage's timer again.
        while True:
            event, call = await ctx.first(change=ctx.next_call("change"), stage_ended=ctx.sleep(stage_ends))
            if event == "stage_ended":
                break
            await change_count(items, call)

    # The handler takes no more calls. A late caller gets `WrongState` when the task ends.
    await ctx.post("shipping", {"order": ctx.task, "items": items})
    ctx.set_attributes(stage="shipped", percent=100)
    return items


async def change_count(items: dict[str, int], call: IncomingCall) -> None:
    """Refuse a bad value instead of raising an error: every retry of the task would meet the same call again."""
    match call.value:
        case {"article": str(article), "count": int(count)} if 1 <= count <= COUNT_MAX:
            items[article] = count
            await call.answer(items)
        case _:
            await call.refuse(f"give an article, and a count from 1 to {COUNT_MAX}")


def shop(client: SyncClient) -> None:
    """Place an order, change it, and follow it until it has shipped."""
    placed = client.submit(order, {"tea": 2}, attributes={"customer": "acme"})

    def change(article: str, count: int) -> None:
        try:
            print("Changed:", placed.call("change", {"article": article, "count": count}))
        except CallRefused as refusal:
            print("Refused:", refusal)
        except WrongState:
            print("Too late for", article)

    change("jam", 1)
    change("tea", 99)
    print("Acme's orders:", [row["task"] for row in client.tasks(where={"customer": "acme"})])
    while placed.status() in ("open", "running", "held", "waiting"):
        print("Progress:", placed.attributes())
        time.sleep(1)
    print("Shipped:", placed.result())
    change("milk", 1)


if __name__ == "__main__":
    with SyncClient("127.0.0.1:7420") as shop_client:
        shop(shop_client)
