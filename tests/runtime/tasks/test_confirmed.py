"""What every queue of confirmed commands does while its replica may not act, and with an error."""

from types import SimpleNamespace

from actonce.core.errors import NotSettled
from actonce.tasks.replication.confirmed import CommandQueue


def new_queue():
    replica = SimpleNamespace(now=lambda: 0, may_write=lambda: True, command_steps=0)
    return replica, CommandQueue(replica, per_pump=8), []


def two_steps(log, waiters=None):
    log.append("first")
    yield waiters
    log.append("second")


def test_no_step_is_taken_while_the_replica_may_not_act():
    replica, queue, log = new_queue()
    queue.add(two_steps(log), log.append)
    queue.pump()
    replica.may_write = lambda: False
    queue.pump()
    assert log == ["first"]
    refusal = NotSettled("excluded")
    queue.pump(lambda: refusal)
    assert (log, len(queue)) == (["first", refusal], 0)


def test_a_command_expires_while_it_waits_for_another():
    replica, queue, log = new_queue()
    waiters = []
    queue.add(two_steps(log, waiters), log.append, limit_s=5)
    queue.pump()
    queue.pump()
    replica.now = lambda: 5
    waiters.pop()()
    queue.pump()
    assert (log, len(queue)) == (["first"], 0)


def test_an_error_ends_only_its_own_command():
    def failing():
        yield
        raise error

    _, queue, log = new_queue()
    error = NotSettled("cut off")
    queue.add(failing(), log.append)
    queue.add(two_steps(log), log.append)
    queue.pump()
    queue.pump()
    assert log == ["first", error, "second"]
