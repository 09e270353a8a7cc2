"""The daily limit on calls of the model, which all users and replicas share. DAILY_MODEL_CALLS sets it."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from openai import APIError, APITimeoutError

from actonce import Agent, ConfigError, Context

DAILY_CALLS = os.environ.get("DAILY_MODEL_CALLS", "")
# A restore needs a new quota, since nobody knows how much of the old one was spent after the backup.
QUOTA = f"model{os.environ.get('RESTORED_AT', '')}" if DAILY_CALLS else None
LOST_AFTER = "1h"


def declare_limit(agent: Agent) -> None:
    """Each replica holds a share. If one stays down, the others get its share from the next day on."""
    if QUOTA:
        if not DAILY_CALLS.isdecimal() or not int(DAILY_CALLS):
            raise ConfigError(f"DAILY_MODEL_CALLS={DAILY_CALLS}: give a whole number from 1, or nothing for no limit")
        agent.quota(QUOTA, int(DAILY_CALLS), "day", reclaim=LOST_AFTER)


@asynccontextmanager
async def counted_call(ctx: Context) -> AsyncIterator[None]:
    """Count the request that this block sends, or raise QuotaError."""
    if not QUOTA:
        yield
        return
    async with ctx.quota(QUOTA, timeout="3s") as spend:  # a replica needs a moment to get more from the others
        try:
            yield
        except APIError as error:
            if not isinstance(error, APITimeoutError):
                spend.unsent()  # it costs nothing, and the provider's outage must not use up the day
            raise
