"""Gives each call of a step its label: `name`, `name#2` and so on. Pure.

Calls that the handler makes one after another are numbered in that order. For any other call a *binding* records which
label it got, so that a replay finds the label again when the calls come in another order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from actonce.core.errors import KeyReused
from actonce.features.steps.sites import Site
from actonce_crdt import pack_value, unpack_value


@dataclass(frozen=True, slots=True, kw_only=True)
class Signature:
    """What tells a call from others of its name. A plain call in the handler's main flow needs none of it."""

    digest: str = ""
    """Of its function and arguments."""
    branch: str = ""
    """The digest of the asyncio task or thread that makes it; "" for the main flow."""
    overlaps: bool = False
    """Another call of its name is under way."""
    ambiguous: bool = False
    """Its digest may also be that of a different call."""
    is_effect: bool = False
    site: Site = field(default_factory=Site)
    label: str = ""
    """The label of the record that it was matched with, if its position does not lead there."""
    avoid: frozenset[str] = frozenset()
    """The labels of recorded calls that it is not."""


PLAIN = Signature()


@dataclass(frozen=True, slots=True, kw_only=True)
class Binding:
    """The call that a label was given to."""

    label: str
    name: str
    before: str
    signature: Signature
    shift: int
    """`Labels.shift` at that time. Its position holds only for calls with the same shift."""

    def pack(self) -> bytes:
        """What is recorded beside `label` and `before`."""
        call = self.signature
        site = call.site.to_data()
        return pack_value([self.name, call.digest, call.branch, call.overlaps, call.ambiguous, self.shift, site])

    @classmethod
    def unpack(cls, label: str, before: str, packed: bytes) -> Binding:
        """The inverse of `pack`."""
        name, digest, branch, overlaps, ambiguous, shift, *more = unpack_value(packed)
        site = Site.from_data(more[0]) if more else Site()
        signature = Signature(digest=digest, branch=branch, overlaps=overlaps, ambiguous=ambiguous, site=site)
        return cls(label=label, name=name, before=before, signature=signature, shift=shift)


class Mismatch(Exception):
    """An effect may be a recorded one with other arguments. Neither repeating nor skipping it would be safe."""


def numbered(name: str, count: int) -> str:
    """The label of the `count`-th call of a name, where no record and no other name stands in the way."""
    return name if count == 1 else f"{name}#{count}"


class LabelForecast:
    """Tells the handler loop the label that `Labels` will assign, so that a step need not wait for the engine.

    That is possible in an attempt that inherits no records, until a name looks like a numbered label.
    """

    def __init__(self) -> None:
        self.is_fresh = False
        """Set once the engine has said that the attempt inherits nothing."""
        self.is_off = False
        self._counts: dict[str, int] = {}

    def count(self, name: str) -> str | None:
        """Count a call, in the order in which the engine gets them. Return its label if that is certain."""
        count = self._counts[name] = self._counts.get(name, 0) + 1
        if "#" in name:
            self.is_off = True
        return numbered(name, count) if self.is_fresh and not self.is_off else None


class Labels:
    """The labels of one attempt."""

    def __init__(self, bindings: dict[str, Binding], places: Mapping[str, str]) -> None:
        """
        Args:
            places: label -> fingerprint, of the steps with a recorded outcome.
        """
        self.bindings = bindings
        self._places = places
        self.taken: dict[str, str] = {}
        """Label -> name, for the calls of this attempt."""
        self.shifted: dict[str, set[str]] = defaultdict(set)
        """Name -> its labels that once raised and now do not. A loop that retried them then makes fewer calls."""
        self._counts: dict[str, int] = {}
        self._free: dict[str, dict[str, Binding]] = defaultdict(dict)
        """Name -> its bindings that no call of this attempt has matched."""
        self._by_digest: dict[tuple[str, str], list[Binding]] = defaultdict(list)
        self._by_place: dict[tuple[str, str, int], Binding] = {}
        self._overlapping: set[str] = set()
        for binding in bindings.values():
            self._free[binding.name][binding.label] = binding
            self._by_digest[binding.name, binding.signature.digest].append(binding)
            if not binding.signature.branch:
                self._by_place[binding.name, binding.before, binding.shift] = binding
            if binding.signature.overlaps:
                self._overlapping.add(binding.name)

    def shift(self, name: str, call: Signature) -> int:
        """By how many calls the positions of this name may have shifted. An effect always keeps its position."""
        return 0 if call.is_effect else len(self.shifted.get(name, ()))

    def assign(self, name: str, before: str, call: Signature) -> str:
        """The label of this call.

        Raises:
            KeyReused: the next label of this name is the name of another step.
            Mismatch: see there.
        """
        if call.label and call.label not in self.taken:
            self.taken[call.label] = name
            return call.label
        binding = None
        if self._free.get(name):
            binding = self._match_branch(name, call) if call.branch else self._match_ordered(name, before, call)
        if binding is None:
            label = self._next_label(name, before, call)
        else:
            label = binding.label
            del self._free[name][label]
        self.taken[label] = name
        return label

    def _match_ordered(self, name: str, before: str, call: Signature) -> Binding | None:
        """In the main flow the position decides, unless the calls overlap or their positions have shifted."""
        placed = self._by_place.get((name, before, self.shift(name, call)))
        if placed is not None and placed.label in self.taken:
            placed = None
        if placed is not None and (not call.overlaps or placed.signature.digest == call.digest):
            return placed
        alike = [] if call.ambiguous else [one for one in self._alike(name, call) if not one.signature.branch]
        if not alike and placed is not None and call.is_effect:
            raise Mismatch(placed.label)
        return alike[0] if alike else None

    def _match_branch(self, name: str, call: Signature) -> Binding | None:
        """Elsewhere the arguments decide. A branch that has a name to itself may also change them."""
        shift = self.shift(name, call)
        found = self._alike(name, call)
        alike = [one for one in found if one.signature.branch and (one.shift == shift or not call.ambiguous)]
        own = next((one for one in alike if one.signature.branch == call.branch), None)
        if own is not None:
            return own
        recorded = self._by_digest.get((name, call.digest), ())
        if alike and not call.ambiguous and not any(one.signature.ambiguous for one in recorded):
            return alike[0]
        is_shared = call.overlaps or name in self._overlapping
        if is_shared and not call.is_effect:
            return None
        free = (one for one in self._free[name].values() if not one.signature.site.is_in_sequence_with(call.site))
        changed = next((one for one in free if one.signature.branch == call.branch and one.shift == shift), None)
        if changed is not None and is_shared:
            raise Mismatch(changed.label)
        return changed

    def _alike(self, name: str, call: Signature) -> list[Binding]:
        return [one for one in self._by_digest.get((name, call.digest), ()) if one.label not in self.taken]

    def _next_label(self, name: str, before: str, call: Signature) -> str:
        count = self._counts.get(name, 0)
        has_gap = False
        while True:
            count += 1
            label = numbered(name, count)
            binding = self.bindings.get(label)
            owner = self.taken.get(label, None if binding is None else binding.name)
            is_another = label in call.avoid or (bool(call.branch) and self._places.get(label, before) != before)
            if owner is None and is_another:
                has_gap = True  # the main flow may still ask for this one
            elif owner is None:
                if not has_gap:
                    self._counts[name] = count
                return label
            elif owner != name:
                raise KeyReused(
                    f"two steps would be called {label!r}, as a name that comes again is: give each its own name"
                )
