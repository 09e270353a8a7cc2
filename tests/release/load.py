"""A steady load for the agent of `release-0.9.0/shop.py`, and the check that each of its side effects happened once."""

import threading
from collections import Counter

from tests.release.rig import WAIT_S

from actonce import NotSettled

ORDERS_PER_STAGE = 16
LEAD_MAX = 8
"""How many numbers the submissions may be ahead of the ends. This fits the load to the machine."""


def needs_approval(number):
    return number % 4 == 0


class Load:
    """Submits orders and turns as fast as earlier ones end. The key of each is its number."""

    def __init__(self, rig):
        self.count = 0
        self._rig = rig
        self._unapproved = []
        self._error = None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()
        if self._error:
            raise self._error

    def _run(self):
        try:
            while not self._stopping.wait(0.15):
                self._submit("order", needs_approval(self.count))
                self._submit("say", self.count)
                self.count += 1
                if self.count >= LEAD_MAX:
                    self._wait_for(self.count - LEAD_MAX)
        except Exception as error:
            self._error = error

    def _submit(self, kind, payload):
        try:
            self._rig.client.submit(kind, payload, key=self.count)
        except NotSettled:  # the manual says to submit it again with the same key
            self._rig.client.submit(kind, payload, key=self.count)

    def _wait_for(self, number):
        self._rig.client.result(f"say/{number}", timeout_s=WAIT_S)
        if not needs_approval(number):
            self._rig.client.result(f"order/{number}", timeout_s=WAIT_S)

    def see_work_through(self):
        """Approve half of the orders that wait from earlier stages, and wait for their ends and those of new work."""
        client = self._rig.client
        new = range(self.count + 1, self.count + 1 + ORDERS_PER_STAGE)
        self._rig.until("accepted submissions", lambda: self.count >= new.stop or self._error)
        assert self._error is None
        approved, self._unapproved = self._unapproved[::2], self._unapproved[1::2]
        for number in approved:
            client.signal(f"order/{number}", "approval", True)
        for number in approved:
            client.result(f"order/{number}", timeout_s=WAIT_S)
        for number in new:
            self._wait_for(number)
        self._unapproved += filter(needs_approval, new)


def assert_each_acted_once(rig, count):
    client, numbers = rig.client, range(count)
    for number in filter(needs_approval, numbers):
        if client.status(f"order/{number}") != "done":
            client.signal(f"order/{number}", "approval", True)
    offers = [client.result(f"order/{number}", timeout_s=WAIT_S) for number in numbers]
    turns = [client.result(f"say/{number}", timeout_s=WAIT_S) for number in numbers]
    rig.linger()

    due = Counter(f"post say/{number} is turn {number + 1}" for number in numbers)
    for what in ("post", "ship", "charge"):
        due.update(f"{what} order/{number} {offers[number]}" for number in numbers)
    assert Counter(rig.calls()) == due
    assert turns == [number + 1 for number in numbers], "the turns did not see each other in order"
    assert client.conversation("say", "ada")["memory"]["said"]["value"] == list(numbers)
    assert client.recall("orders")["value"] == count
    assert client.dead_letters() == []
    assert rig.all_doubts() == []
