"""Stores and loads a value that is put together from pieces of several blobs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from actonce.core.errors import ActonceError, ValueUnavailable
from actonce.core.settings import CUT_BYTES_MAX
from actonce.mesh.blobs.uploads import UploadTerms
from actonce_crdt import BlobRef

Reply = Callable[[bytes | ActonceError], None]


@dataclass(frozen=True, slots=True)
class CutValue:
    """A reference with pieces, and the content of its blobs by digest."""

    ref: BlobRef
    blobs: Mapping[bytes, bytes]


def store_pieces(
    upload: Callable[[BlobRef, bytes, UploadTerms, Reply], None], value: CutValue, terms: UploadTerms, reply: Reply
) -> None:
    """Reply with the bytes for an entry once every blob meets `terms`, or with the first error.

    A blob that other entries refer to is uploaded too. That only verifies the copies, unless one is lost or damaged.
    """
    waiting = set(value.blobs)

    def stored(digest: bytes, answer: bytes | ActonceError) -> None:
        if isinstance(answer, ActonceError):
            waiting.clear()
            reply(answer)
            return
        waiting.remove(digest)
        if not waiting:
            reply(value.ref.encode())

    until_all_are_stored = replace(terms, holds=True, is_cancelled=lambda: not waiting or terms.is_cancelled())
    for digest, data in value.blobs.items():
        upload(BlobRef(digest, len(data)), data, until_all_are_stored, partial(stored, digest))


def load_pieces(load: Callable[[BlobRef, Reply], Callable[[], None]], ref: BlobRef, reply: Reply) -> Callable[[], None]:
    """Reply with the packed value, or with the first error. Returns a function that cancels the wait."""
    blobs = ref.blobs
    found: dict[bytes, bytes] = {}
    cancels: list[Callable[[], None]] = []

    def cancel() -> None:
        found.clear()
        while cancels:  # they refer to `loaded`, and that cycle would keep the value until a garbage collection
            cancels.pop()()

    def loaded(digest: bytes, answer: bytes | ActonceError) -> None:
        if isinstance(answer, ActonceError):
            cancel()
            reply(answer)
            return
        found[digest] = answer
        if len(found) == len(blobs):
            joined = _joined(ref, found)
            cancel()
            reply(joined)

    cancels += [load(BlobRef(digest, size), partial(loaded, digest)) for digest, size in blobs.items()]
    return cancel


def _joined(ref: BlobRef, blobs: Mapping[bytes, bytes]) -> bytes | ActonceError:
    parts = [memoryview(blobs[digest])[start:end] for digest, start, end in ref.pieces]
    if ref.size > CUT_BYTES_MAX or sum(map(len, parts)) != ref.size:
        return ValueUnavailable(f"a faulty replica stored a value whose pieces do not make its {ref.size:,} bytes")
    return b"".join(parts)
