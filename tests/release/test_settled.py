"""What is settled stays settled on real processes, also through an upgrade. A fake service is the judge."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from tests.release.old_release import LATEST, old_release
from tests.release.rig import NAMES, POLL_S, WAIT_S
from tests.release.settled.shop import open_shop

pytestmark = pytest.mark.soak
BOOKING_S = 2
UNDONE = ["book", "release", "apologize"]


@pytest.fixture
def shop(tmp_path):
    with open_shop(tmp_path) as shop:

        def book_slowly(request):
            time.sleep(BOOKING_S)
            return shop.service.act(request)

        shop.service.behaviors["book"] = book_slowly
        yield shop


def insist(shop, first, path, body):
    """Send a request to one replica after the other, as a proxy does, until one acknowledges it."""
    deadline = time.monotonic() + WAIT_S
    names = itertools.chain([first], itertools.cycle(NAMES))
    while (answer := shop.call(next(names), path, body))[0] not in (200, 202):
        assert answer[0] in (0, 404, 503), (path, answer)
        assert time.monotonic() < deadline, (path, answer)
        time.sleep(POLL_S)
    return answer[1]


def cancel_during_the_booking(shop, name, at):
    insist(shop, at, "/submit", {"kind": "trip", "key": name, "payload": name})
    deadline = time.monotonic() + WAIT_S
    while not shop.service.was_asked(name):  # `until` would fail for a replica that is being replaced
        assert time.monotonic() < deadline, f"nobody books {name}"
        time.sleep(POLL_S)
    assert insist(shop, at, f"/cancel/trip/{name}", {})["state"] == "cancelled"


def actions_of_trip(shop, name):
    shop.until(f"the booking and the hook of {name}", lambda: {"book", "apologize"} <= set(shop.service.saw(name)))
    assert not shop.outcome(f"trip/{name}")["ok"]
    return shop.service.saw(name)


def check_cancelled_trips(shop):
    for at in NAMES:
        cancel_during_the_booking(shop, f"bern-{at}", at)
    assert [actions_of_trip(shop, f"bern-{at}") for at in NAMES] == [UNDONE] * 3


def test_a_trip_that_is_cancelled_during_its_booking_keeps_no_booking(shop):
    shop.form()
    check_cancelled_trips(shop)


def test_a_receipt_that_arrives_after_a_heal_does_not_replace_the_used_one(shop):
    def charge_and_cut(request):
        shop.cut_off(request["replica"])
        return shop.service.act(request)

    shop.form()
    shop.service.behaviors["charge"] = charge_and_cut
    insist(shop, "a", "/submit", {"kind": "order", "key": "tea", "payload": "tea"})
    shop.until("the successor's mail", lambda: "mail succeeded" in shop.service.saw("tea"))
    shop.heal()
    successor = shop.service.actions[-1]["replica"]
    shop.stop(successor)  # so that the order is replayed
    insist(shop, "a", "/signal", {"task": "order/tea", "name": "packed", "key": "once"})
    result = shop.outcome("order/tea")["result"]
    assert (shop.service.saw("tea"), result) == (["charge", "mail succeeded", "ship"], "succeeded")


@pytest.mark.parametrize("has_noticed", [False, True], ids=["at once", "later"])
def test_a_witness_that_is_cut_off_does_not_call_a_payment_cancelled(shop, has_noticed):
    shop.form(has_witness=True)
    shop.submit("pay/rent", "rent")
    shop.wait_for_route("/explain/pay/rent")
    shop.cut_off("c")
    if has_noticed:
        shop.until("the witness to be alone", lambda: len(shop.get("c", "/status")["view"]["members"]) == 1)
    assert shop.call("c", "/cancel/pay/rent", {})[0] == 503
    assert shop.call("c", "/result/pay/rent")[0] == 503
    insist(shop, "a", "/signal", {"task": "pay/rent", "name": "approved", "key": "once"})
    paid = shop.until("the payment", lambda: shop.get("a", "/result/pay/rent"))
    shop.heal()
    assert [shop.get(name, "/result/pay/rent") for name in NAMES] == [paid] * 3
    assert (shop.service.saw("rent"), paid["ok"]) == (["transfer"], True)


def pay(shop, name, at):
    insist(shop, at, "/submit", {"kind": "pay", "key": name, "payload": name})
    insist(shop, at, "/signal", {"task": f"pay/{name}", "name": "approved", "key": "once"})


def keep_sending(shop, send, stop):
    """Start tasks at each replica in turn. Return their names."""
    names = []
    while not stop.wait(POLL_S):
        names.append(f"{send.__name__}-{len(names)}")
        send(shop, names[-1], NAMES[len(names) % 3])
    return names


def open_doubts(shop, count):
    """Make transfers time out at the bank's gateway. Each is named after the answer that it will get."""

    def fail(request):
        if request["subject"].startswith("posted"):
            shop.service.act(request)
        return 504

    shop.service.behaviors["transfer"] = fail
    for answer, number in itertools.product(("posted", "resend", "skip"), range(count)):
        pay(shop, f"{answer}-{number}", "a")
    shop.until("the doubts", lambda: all(len(shop.get(name, "/doubts")) == 3 * count for name in NAMES))
    del shop.service.behaviors["transfer"]


def resolve_doubts(shop, number, at):
    for body in ({"answer": "posted", "result": "by hand"}, {"answer": "resend"}, {"answer": "skip"}):
        insist(shop, at, quote(f"/doubts/pay/{body['answer']}-{number}/transfer#0"), body)


def ending(shop, name):
    outcome = shop.outcome(f"pay/{name}")
    return outcome["ok"] and outcome["result"], shop.service.saw(name)


def check_resolved_doubts(shop, number):
    assert ending(shop, f"posted-{number}") == ("by hand", ["transfer"])
    assert ending(shop, f"resend-{number}") == ("processing", ["transfer"])
    assert ending(shop, f"skip-{number}") == (False, [])


def test_the_doubts_of_a_stopped_mesh_of_0_7_0_stay_open_or_resolved(shop):
    shop.form(old_release("0.7.0"))
    open_doubts(shop, 2)
    resolve_doubts(shop, 0, "a")
    shop.stop_all()
    for name in NAMES:
        shop.start_member(name)
    shop.until_whole()
    resolve_doubts(shop, 1, "b")
    check_cancelled_trips(shop)
    for number in range(2):
        check_resolved_doubts(shop, number)
    shop.wait_for_equal_digests()


def test_a_mesh_upgrades_under_load_with_open_doubts_and_cancellations(shop):
    shop.form(old_release(LATEST))
    open_doubts(shop, 2 * len(NAMES))
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(keep_sending, shop, send, stop) for send in (pay, cancel_during_the_booking)]
        try:
            for number, name in enumerate(NAMES):
                enough = len(shop.service.actions) + 40
                shop.until("more load", lambda enough=enough: len(shop.service.actions) >= enough)
                resolve_doubts(shop, 2 * number, name)
                shop.stop(name)
                shop.start_member(name)
                shop.until_whole()
                resolve_doubts(shop, 2 * number + 1, name)
        finally:
            stop.set()
        payments, trips = (load.result() for load in loads)
    print(f"{len(payments)} payments and {len(trips)} cancelled trips")
    check_cancelled_trips(shop)
    for name in payments:
        assert ending(shop, name) == ("processing", ["transfer"]), name
    for number in range(2 * len(NAMES)):
        check_resolved_doubts(shop, number)
    for name in trips:
        assert actions_of_trip(shop, name) == UNDONE, name
    shop.wait_for_equal_digests()
