"""Draws the surroundings of a program: its mesh, its guards, and the properties of its services."""

import random
from dataclasses import dataclass, field, replace
from enum import StrEnum

WITNESS = "w"
SERVICES = ("feed", "bank", "mail")
"""Each is the name of a sink, and of a function for `ctx.effect`."""


class Quirk(StrEnum):
    """A way in which a real service invites a wrong guess. Nothing that the program declares of it is untrue."""

    TWO_REQUESTS = "the function of its effects acts, and then cannot connect for a second request"
    ANSWERS_408 = "it answers 408, and may act all the same"
    UNDECLARED_LAG = "it acts long after its timeout, and its lookup declares no lag"
    FINDS_NOTHING = "the lookup of its sink always misses"
    FINDS_ANYTHING = "its lookup always finds"
    STORES_REFUSALS = "it repeats the refusal that it has stored under a key, and says so"


class StoreOutage(StrEnum):
    """What happens to a pair's tie-breaker for as long as a fault lasts."""

    NONE = "nothing"
    VICTIM = "the struck replica cannot reach it"
    DOWN = "it is down"
    SLOW = "it answers slowly, and loses messages"
    WIPED = "it loses its data"


@dataclass(frozen=True)
class Service:
    """What a service supports. Its sink and its effects declare exactly that."""

    timeout_s: float = 0.2
    can_lookup: bool = False
    lookup_lag_s: float = 0.0
    dedupes: bool = False
    dedupes_concurrent: bool = False
    quirk: Quirk | None = None


@dataclass(frozen=True)
class Setup:
    members: str
    services: dict[str, Service]
    chore_guard: str = "majority"
    is_flaky: bool = False
    """Whether the services also fail without a fault."""
    script: tuple = ()
    """How the first calls for an action go, in a story."""
    archives_early: bool = False
    unloads: bool = True
    """Whether a long wait unloads its handler."""
    delays_s: dict[str, float] = field(default_factory=dict)
    """The further delay of each frame from and to a far member."""
    commit_s: dict[str, float] = field(default_factory=dict)
    """The longest commit of each member with a slow disk."""
    lagging: str = ""
    """The members with `Settings.may_lag`."""
    has_blobs: bool = False
    """Whether nearly every value is stored as a large one."""
    changes_roster: bool = False
    deployed_guard: str | None = None
    """The guard that a rolling deploy brings during the turns. Before it, the agent has the other one."""

    store_outage: StoreOutage | None = None
    """Set for a pair with a tie-breaker."""

    @property
    def blind_sinks(self):
        """The names of the sinks whose lookups always miss."""
        return [name for name, service in self.services.items() if service.quirk is Quirk.FINDS_NOTHING]

    @property
    def one_way_s(self):
        """How much longer than usual it can take until an entry is on another member's disk."""
        return sum(self.delays_s.values()) + max(self.commit_s.values(), default=0)

    @property
    def is_pair(self):
        """Whether the mesh has two members, of which the autopilot lets one vote unless they have a tie-breaker."""
        return len(self.members) == 2


def draw_service(rng, *, can_lookup):
    dedupes = rng.random() < 0.4
    return Service(
        timeout_s=1.2 if rng.random() < 0.15 else 0.2,  # the longer timeout outlasts a pause and a takeover
        can_lookup=can_lookup,
        lookup_lag_s=rng.choice((0.0, 0.0, 0.3)) if can_lookup else 0.0,
        dedupes=dedupes,
        dedupes_concurrent=dedupes and rng.random() < 0.5,
    )


def draw_setup(seed, *, members=None):
    """Draw a setup. The feed always has a lookup."""
    rng = random.Random(f"setup/{seed}")
    drawn_members = rng.choices(("abc", f"ab{WITNESS}", "abcde", "a"), (4, 4, 1, 1))[0]
    members = members or drawn_members
    return Setup(
        members=members,
        services={name: draw_service(rng, can_lookup=name == "feed" or rng.random() < 0.3) for name in SERVICES},
        chore_guard="available" if rng.random() < 0.5 and len(members) == 1 else "majority",
        is_flaky=rng.random() < 0.4,
        archives_early=rng.random() < 0.3,
        unloads=rng.random() < 0.9,
    )


def with_quirk(service, quirk):
    """Give a service this quirk, and the properties under which it matters."""
    needs = {
        Quirk.TWO_REQUESTS: {"can_lookup": False},  # a lookup declares one request
        Quirk.UNDECLARED_LAG: {"can_lookup": True, "dedupes": service.dedupes_concurrent},
        Quirk.FINDS_NOTHING: {"can_lookup": True, "lookup_lag_s": 0.0},
        Quirk.FINDS_ANYTHING: {"can_lookup": True},
        Quirk.STORES_REFUSALS: {"can_lookup": False, "dedupes": True},
    }
    return replace(service, quirk=quirk, **needs.get(quirk, {}))


def make_quirky(setup, seed):
    """Give each service a quirk, and let it fail without a fault."""
    rng = random.Random(f"quirks/{seed}")
    services = {name: with_quirk(service, rng.choice(list(Quirk))) for name, service in setup.services.items()}
    return replace(setup, services=services, is_flaky=True)


def with_slow_disks(setup, seed):
    """Let the commits of some or all members take as long as on a busy or a networked volume."""
    rng = random.Random(f"disks/{seed}")
    members = setup.members
    slow = members if rng.random() < 0.5 else rng.sample(members, rng.randint(1, len(members)))
    return replace(setup, commit_s={name: rng.choice((0.03, 0.08, 0.08, 0.15)) for name in slow})


def with_tie_breaker(setup, seed):
    rng = random.Random(f"pair/{seed}")
    return replace(setup, store_outage=rng.choices(list(StoreOutage), (4, 3, 1, 2, 1))[0])


def make_uneven(setup, seed):
    """Add far and lagging members, large values, and either changes of the roster or a deploy."""
    rng = random.Random(f"uneven/{seed}")
    members = setup.members if len(setup.members) > 1 else "abcde"
    far = rng.sample(members, len(members) // 2)
    change = rng.choice((None, None, "roster", "roster", "majority", "available"))
    deployed_guard = None if change == "roster" else change
    return replace(
        setup,
        members=members,
        chore_guard="majority",
        delays_s={name: rng.choice((0.01, 0.02, 0.04)) / len(far) for name in far},
        lagging=rng.choice(("", "".join(far), members)),
        has_blobs=rng.random() < 0.4,
        changes_roster=change == "roster",
        deployed_guard=deployed_guard,
    )
