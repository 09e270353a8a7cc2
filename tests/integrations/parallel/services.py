"""The fake bank and model that all four loops share, and the verdict on what they saw."""

import asyncio
import re
from collections import Counter
from datetime import UTC, datetime
from uuid import uuid4

LATENCIES_S = {"ann": 0.05, "bob": 0.2, "cy": 0.3}
LATE = "no answer in time"


class Services:
    def reset(self, *, is_steady=False, failing_call=None):
        self.is_steady = is_steady
        """Whether a run's input and ids are the same in a rerun. Its instructions hold the time anyway."""
        self.failing_call = failing_call
        self.model_calls = 0
        self.handler_runs = 0
        self.receipts = []
        self.has_stumbled = False


services = Services()


async def latency(person):
    """Take the person's time, in reverse order in each rerun. `explore` would reverse an `asyncio.sleep` back."""
    await _pause(LATENCIES_S[person] if services.handler_runs % 2 else 0.35 - LATENCIES_S[person])


async def _pause(delay_s):
    passed = asyncio.Event()
    asyncio.get_running_loop().call_later(delay_s, passed.set)
    await passed.wait()


def instructions():
    return f"It is {datetime.now(UTC)}."


def prompt(text):
    return text if services.is_steady else f"{text} {instructions()}"


def request_id(text):
    return text if services.is_steady else uuid4().hex


async def refund(person: str) -> str:
    """Refund a person."""
    services.receipts.append(f"{person}-{len(services.receipts)}")
    return services.receipts[-1]


async def think(text, results):
    """Return a tool's arguments for each person in the prompt, by a fresh call id; or the results as the answer.

    After the tools, a prompt with "stumble" makes one call fail, and one with "hang" gets a late answer.
    """
    people = re.findall("|".join(LATENCIES_S), text)
    await latency(people[0])
    services.model_calls += 1
    if services.model_calls == services.failing_call:
        raise ConnectionError("the model is down")
    if not results:
        return {uuid4().hex: {"person": person} for person in people}
    if "stumble" in text and not services.has_stumbled:
        services.has_stumbled = True
        raise ConnectionError("the model has stumbled")
    if "hang" in text:
        await _pause(10)
    return ",".join(results)


def judge(people, receipts, answer):
    """Return "right", "stopped" or "wrong". The answer is None if the task has not succeeded.

    Nobody may get a refund too many, even in a task that stops. An answer must hold each person's own receipt, unless
    it says that the program's timeout has passed.
    """
    if Counter(map(_owner, receipts)) - Counter(people):
        return "wrong"
    if answer is None:
        return "stopped"
    parts = answer.split(",")
    if len(parts) != len(people):
        return "wrong"
    unclaimed = set(receipts)
    for person, part in zip(people, parts, strict=True):
        if part != LATE and (part not in unclaimed or _owner(part) != person):
            return "wrong"
        unclaimed.discard(part)
    return "right"


def _owner(receipt):
    return receipt.partition("-")[0]
