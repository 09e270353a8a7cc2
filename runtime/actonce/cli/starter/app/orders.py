"""Where orders go: to the shop at SHOP_URL, or without one into a file."""

import math
import os

from actonce import FileSink, HttpSink


def orders_sink() -> FileSink | HttpSink:
    """Both can look an order up by its key. So a replica that takes over a turn learns whether its order arrived."""
    shop = os.environ.get("SHOP_URL", "").rstrip("/")
    if not shop:  # only for replicas that share this file, as those of dev.py do
        return FileSink(os.environ.get("ORDERS_FILE", "actonce-data/orders.jsonl"))
    return HttpSink(
        f"{shop}/orders",
        lookup_url=f"{shop}/order?key={{key}}",
        dedupe_window_s=math.inf,  # app/shop.py never stores a key twice
        timeout_s=2,  # a takeover may wait this long; raise it for a shop that stores a repeated key again
        quote_key=False,
    )
