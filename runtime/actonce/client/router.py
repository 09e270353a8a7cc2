"""Chooses the replica for each attempt at a request, and decides when to stop.

A call goes in rounds. Each round asks the replicas in order of preference, and a jittered, growing pause separates the
rounds. A replica that does not answer moves to the end of the order, for all calls. After repeated failures its circuit
breaker opens, and it gets only an occasional probe.

A frozen process still accepts connections, so only a timeout reveals it. The first attempt therefore has little
patience, and each timeout doubles it: a frozen replica costs a few seconds, and a slow request still gets through.
"""

from __future__ import annotations

import copy
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

from actonce.client.exchange import EVENT_STREAM, Answer, Exchange, Request
from actonce.client.network import Fault, Network, NoAnswer
from actonce.client.refusals import Refusal, Remedy
from actonce.core.breaker import Breaker
from actonce.core.errors import NotAMember, NotSettled, ReplicaFailed
from actonce.core.http_protocol import LAYOUT_HEADER, REPLICA_HEADER
from actonce_transports.address import Address
from actonce_transports.backoff import exponential_s

PATIENCE_S = 2.0
"""For the first attempt of a call."""
PATIENCE_S_MIN = 1.0
"""Even at the end of a call's time: an attempt that cannot succeed would only blame a healthy replica."""
BYTES_PER_S = 4 * 1024 * 1024
"""The rate at which a replica is expected to store and replicate a large body."""
PAUSE_S = 0.05
PAUSE_S_MAX = 1.0
BREAKER_S_MAX = 5.0
"""The longest time between two probes of a replica that is down."""
LAG_S = 1.0
"""How long a replica that is in contact with its peers gets to learn of a task."""
LONG_POLLS_MAX = 128
"""Open at once. The network does not count them, so callers who await results cannot hold up submissions."""
OWNER_AGAIN_S = 60.0
"""After a failure, how long a replica's streams are read through other replicas."""

READY = Request(path="/readyz", expect=("ready",), allowed=(503,))
ALIVE = Request(path="/healthz", expect=("ok",))
_LAYOUT_VERSION = re.compile(r"([0-9]{1,18})\.([0-9]{1,18})")

Problem = NoAnswer | Refusal


class GaveUp(Exception):
    """No replica granted a request.

    Attributes:
        problems: the last problem with each replica, the most telling first.
        in_doubt: some attempt may have been carried out nevertheless.
        unconfirmed: the first problem is an unknown task, but its replica may be lagging.
    """

    def __init__(self, problems: Sequence[Problem], *, in_doubt: bool, unconfirmed: bool) -> None:
        super().__init__("; ".join(map(str, problems)))
        self.problems = problems
        self.in_doubt = in_doubt
        self.unconfirmed = unconfirmed


@dataclass(slots=True)
class _Replica:
    address: Address
    breaker: Breaker = field(default_factory=lambda: Breaker(backoff_s_max=BREAKER_S_MAX))
    failure: NoAnswer | None = None
    """The most recent one."""
    name: str | None = None
    """As it last told us. None until `locate` has tried it."""
    failed_at: float = -math.inf
    is_spare: bool = False


@dataclass(slots=True, kw_only=True)
class _Call:
    """The progress of one request."""

    request: Request
    deadline: float
    patience_s: float
    patience_s_min: float
    lag_s: float
    problems: dict[Address, Problem] = field(default_factory=dict)
    not_before: dict[Address, float] = field(default_factory=dict)
    """When a replica may be asked again; infinite if that is of no use."""
    unknown_since: float = math.inf
    """When a replica first said that it does not know the task."""
    in_doubt: bool = False
    verdict: Problem | None = None
    """The problem that ends the call at once."""


class Router:
    """The replicas of one mesh, as one client sees them. Threads and tasks may share it."""

    def __init__(
        self,
        addresses: Sequence[Address],
        *,
        network: Network,
        secret: bytes | Sequence[bytes] | None,
        token: str | None = None,
        timeout_s: float,
        persistent: bool = True,
        on_failover: Callable[[Problem, Address], None] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """
        Args:
            timeout_s: how long a call keeps trying.
            persistent: False for a person at a terminal, who wants to hear of an outage at once. Each replica is then
                asked once, and again only if it may have needed more time, up to `timeout_s`.
            on_failover: called when a replica answers in place of another, with the problem of that one.
            headers: sent with every request.
        """
        self.addresses = addresses
        self.network = network
        self.timeout_s = timeout_s
        self._exchange = Exchange(network, secret, token, headers)
        self._replicas = [_Replica(address) for address in addresses]
        self._persistent = persistent
        self._on_failover = on_failover
        self._long_polls = 0
        self.layout_version = (0, 0)
        """The latest that an answer has named, if the replicas belong to cells."""

    def preferring(self, addresses: Sequence[Address]) -> Router:
        """A router for these addresses, which falls back on ours."""
        other = copy.copy(self)
        first = int(self.network.jitter() * len(addresses))
        spares = [_Replica(one, is_spare=True) for one in self.addresses if one not in addresses]
        other._replicas = [*map(_Replica, [*addresses[first:], *addresses[:first]]), *spares]
        other._long_polls = 0
        return other

    async def send(
        self,
        request: Request,
        *,
        deadline: float = math.inf,
        first: Address | None = None,
        after: Address | None = None,
        task_exists: bool = False,
    ) -> Answer:
        """The first answer that is no error.

        Args:
            deadline: when to give up, by `network.now`, if that is sooner than `timeout_s` says.
            first: start with this replica.
            after: start with the replica that follows this one.
            task_exists: the task was acknowledged, so "unknown task" is believed only after half of the time.

        Raises:
            GaveUp: there is none.
        """
        request.check_size()
        deadline = min(deadline, self.network.now() + request.limit_s)
        if request.is_forwarded:
            first = (await self.send(ALIVE)).address  # its long time limit would not reveal a frozen replica
        elif not request.repeatable and len(self._replicas) > 1:
            await self.send(ALIVE)  # it can be sent only once, so not to a frozen replica
        call = self._begin(request, deadline=deadline, task_exists=task_exists)
        pauses = 0
        while True:
            with ExitStack() as held:
                if not (request.long_poll and request.wait_s) and not request.is_forwarded:
                    queued = self.network.now()
                    held.callback(await self.network.admit_request(for_stream=request.accept == EVENT_STREAM))
                    call.deadline = min(deadline, call.deadline + self.network.now() - queued)
                answer = await self._ask_each(call, first, after)
            if answer is not None:
                return answer
            now = self.network.now()
            pause_s = exponential_s(PAUSE_S, PAUSE_S_MAX, pauses, jitter=self.network.jitter())
            wait_s = max(self._earliest(call, now) - now, pause_s)
            if now + wait_s >= call.deadline or _is_hopeless(call):
                raise self._gave_up(call)
            await self.network.sleep(wait_s)
            pauses += 1

    @contextmanager
    def long_poll(self) -> Iterator[bool]:
        """Whether there is room for one more long poll. If so, it is reserved until the block ends."""
        with self.network.lock:
            has_room = self._long_polls < LONG_POLLS_MAX
            self._long_polls += has_room
        try:
            yield has_room
        finally:
            with self.network.lock:
                self._long_polls -= has_room

    def locate(self, name: str) -> Address | None:
        """The given address at which this replica answers, or else one that has not yet been tried for its name."""
        failed_before = self.network.now() - OWNER_AGAIN_S
        with self.network.lock:
            named = [one for one in self._replicas if one.name == name]
            candidates = named or [one for one in self._replicas if one.name is None]
            found = next((one for one in candidates if one.failed_at < failed_before), None)
            if found is None:
                return None
            found.name = found.name or ""  # only once: an address that is unreachable from here costs a timeout
            return found.address

    def is_cut_off(self, within_s: float) -> bool:
        """Whether no replica has answered its last request, and the latest of these has failed within this time."""
        with self.network.lock:
            is_recent = any(one.failed_at > self.network.now() - within_s for one in self._replicas)
            return is_recent and all(one.breaker.failures for one in self._replicas)

    def report(self, failure: NoAnswer) -> None:
        """Note a failure that came after the answer had begun."""
        self._observe_failure(next(one for one in self._replicas if one.address == failure.address), failure)

    def _begin(self, request: Request, *, deadline: float, task_exists: bool) -> _Call:
        now = self.network.now()
        if self._persistent:
            deadline = min(deadline, now + self.timeout_s + request.wait_s)
        share_s = (deadline - now) / (len(self._replicas) + 1)
        patience_s = max(PATIENCE_S_MIN, min(PATIENCE_S, share_s)) + len(request.body) / BYTES_PER_S
        only_attempt = not request.repeatable or (not self._persistent and len(self._replicas) == 1)
        patience_s_min = self.timeout_s if only_attempt else PATIENCE_S_MIN
        half_s = min(deadline - now, self.timeout_s) / 2
        lag_s = half_s if task_exists else min(LAG_S, half_s)
        return _Call(
            request=request, deadline=deadline, patience_s=patience_s, patience_s_min=patience_s_min, lag_s=lag_s
        )

    def _ranked(self, first: Address | None, after: Address | None) -> list[_Replica]:
        now = self.network.now()
        with self.network.lock:
            start = next((index + 1 for index, one in enumerate(self._replicas) if one.address == after), 0)
            rotated = self._replicas[start:] + self._replicas[:start]
            return sorted(rotated, key=lambda one: (one.breaker.shy_until > now, one.is_spare, one.address != first))

    def _earliest(self, call: _Call, now: float) -> float:
        """When some replica may be asked again. A probe that is under way may end at any moment."""
        with self.network.lock:
            return min(
                max(call.not_before.get(replica.address, now), replica.breaker.backoff_until)
                for replica in self._replicas
            )

    async def _ask_each(self, call: _Call, first: Address | None, after: Address | None) -> Answer | None:
        """One round. None if another may follow."""
        for replica in self._ranked(first, after):
            answer = await self._attempt(call, replica)
            if answer is not None:
                return answer
            if call.verdict is not None or self.network.now() >= call.deadline + PATIENCE_S_MIN:
                raise self._gave_up(call)
        return None

    async def _attempt(self, call: _Call, replica: _Replica) -> Answer | None:
        """None if the replica may not be asked now, or did not grant the request."""
        now = self.network.now()
        address = replica.address
        with self.network.lock:
            if call.not_before.get(address, now) > now or replica.breaker.wait_s(now) > 0:
                return None
            replica.breaker.enter()
            is_probe = replica.breaker.probing
        request = call.request
        left_s = max(0.0, call.deadline - now)
        if request.long_poll and request.wait_s > left_s:
            request = replace(request, wait_s=left_s)
        patience_s = max(call.patience_s_min, min(call.patience_s, left_s - request.wait_s))
        caught_up = False
        try:
            if is_probe:  # short, because all other calls wait for its verdict
                await self._exchange.ask(address, ALIVE, patience_s=min(patience_s, BREAKER_S_MAX))
                self._observe_success(replica)
            if now >= call.unknown_since + call.lag_s:
                health = (await self._exchange.ask(address, READY, patience_s=patience_s)).value
                caught_up = health["ready"] is True or health.get("acting") is True
            answer = await self._exchange.ask(address, request, patience_s=patience_s)
        except NoAnswer as failure:
            self._observe_failure(replica, failure)
            self._after_failure(call, failure, patience_s=patience_s)
            return None
        except Refusal as refusal:
            self._observe_success(replica)
            self._after_refusal(call, refusal, caught_up=caught_up)
            return None
        except BaseException:
            if is_probe:
                with self.network.lock:
                    replica.breaker.left()
            raise
        self._observe_success(replica)
        replica.name = answer.headers.get(REPLICA_HEADER, replica.name)
        if version := _LAYOUT_VERSION.fullmatch(answer.headers.get(LAYOUT_HEADER, "")):
            self.layout_version = max(self.layout_version, (int(version[1]), int(version[2])))
        if request.is_forwarded and answer.status == 503:  # the caller's retry is to reach another
            with self.network.lock:
                self._replicas.sort(key=lambda one: one is replica)
        elif call.problems:
            self._prefer(replica, call)
        return answer

    def _prefer(self, replica: _Replica, call: _Call) -> None:
        """Start later calls with the replica that granted this one."""
        with self.network.lock:
            self._replicas = [replica, *(one for one in self._replicas if one is not replica)]
        for problem in call.problems.values():
            if self._on_failover is not None and problem.address != replica.address:
                self._on_failover(problem, replica.address)

    def _after_failure(self, call: _Call, failure: NoAnswer, *, patience_s: float) -> None:
        call.problems[failure.address] = failure
        needs_more_time = failure.fault is Fault.TIMED_OUT and patience_s < self.timeout_s
        if needs_more_time:
            call.patience_s = min(2 * call.patience_s, self.timeout_s)
        elif not self._persistent:
            call.not_before[failure.address] = math.inf
        if failure.was_sent:
            self._doubt(call, failure)

    def _after_refusal(self, call: _Call, refusal: Refusal, *, caught_up: bool) -> None:
        now = self.network.now()
        call.problems[refusal.address] = refusal
        again = self._persistent and refusal.remedy is not Remedy.OTHER_REPLICA
        call.not_before[refusal.address] = now + refusal.retry_after_s if again else math.inf
        if refusal.remedy is Remedy.CATCH_UP and self._persistent:
            call.unknown_since = min(call.unknown_since, now)
        if refusal.remedy is Remedy.NONE or (refusal.remedy is Remedy.CATCH_UP and caught_up):
            call.verdict = refusal
        if isinstance(refusal.error, NotSettled | ReplicaFailed):
            self._doubt(call, refusal)

    def _doubt(self, call: _Call, problem: Problem) -> None:
        call.in_doubt = call.request.method != "GET"
        if not call.request.repeatable and not (isinstance(problem, Refusal) and problem.invites_repeat):
            call.verdict = problem

    def _observe_success(self, replica: _Replica) -> None:
        with self.network.lock:
            replica.breaker.succeeded()

    def _observe_failure(self, replica: _Replica, failure: NoAnswer) -> None:
        with self.network.lock:
            replica.breaker.failed(self.network.now(), str(failure))
            replica.failure = failure
            replica.failed_at = self.network.now()
            self._replicas = [*(one for one in self._replicas if one is not replica), replica]

    def _gave_up(self, call: _Call) -> GaveUp:
        if call.verdict is not None:
            return GaveUp([call.verdict], in_doubt=call.in_doubt, unconfirmed=False)
        not_asked = [one.failure for one in self._replicas if one.address not in call.problems and one.failure]
        problems = sorted([*call.problems.values(), *not_asked], key=_rank)
        unknown = isinstance(problems[0], Refusal) and problems[0].remedy is Remedy.CATCH_UP
        return GaveUp(problems, in_doubt=call.in_doubt, unconfirmed=unknown)


def _is_hopeless(call: _Call) -> bool:
    """Whether every member that answered has refused for good. A typing error must not wait for one that is down."""
    refusals = [one for one in call.problems.values() if isinstance(one, Refusal)]
    remedies = {one.remedy for one in refusals if not isinstance(one.error, NotAMember)}
    return remedies == {Remedy.OTHER_REPLICA}


def _rank(problem: Problem) -> int:
    """Sort key. A member's refusal says more than a follower's or an outdated replica's, and any more than silence."""
    if isinstance(problem, NoAnswer):
        return 2
    return 1 if problem.remedy is Remedy.OTHER_REPLICA else 0
