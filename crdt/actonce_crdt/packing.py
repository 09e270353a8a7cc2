"""The one place that touches msgpack (which ships no type stubs), with its errors mapped once.

`pack` is a deterministic function of the value, for a given order of dict keys: smallest form of every int and
length, floats always 64 bits. So "re-encodes to the same bytes" is the test for canonical bytes.
"""

from collections.abc import Callable, Collection
from typing import Any

import msgpack

_BIG_INT = 1
"""The extension type of an integer beyond 64 bits: big-endian, in two's complement."""
_BUFFER_BYTES_MAX = 1 << 20
_packer = [msgpack.Packer(autoreset=True, use_bin_type=True)]
"""A packer keeps its largest buffer, so it is replaced after a large value."""
_unpackb = msgpack.unpackb
_MALFORMED = (ValueError, TypeError, OverflowError, RecursionError)


def pack(value: object) -> bytes:
    """Msgpack of `value`. Raises ValueError, TypeError or OverflowError for what msgpack cannot hold."""
    data: bytes = _packer[0].pack(value)
    if len(data) > _BUFFER_BYTES_MAX:
        _packer[0] = msgpack.Packer(autoreset=True, use_bin_type=True)
    return data


def pack_extended(value: object) -> bytes:
    """Like `pack`, for users' values: integers may have any size, and text may have lone surrogates."""
    try:
        return pack(value)
    except OverflowError, UnicodeEncodeError:
        data: bytes = msgpack.packb(value, default=_pack_big_int, unicode_errors="surrogatepass")
        return data


def read_packed[Result](value: object, read: Callable[[memoryview], Result]) -> Result:
    """Call `read` with what `pack_extended` would return. That spares a large value one copy."""
    packer = msgpack.Packer(autoreset=False, default=_pack_big_int, unicode_errors="surrogatepass")
    packer.pack(value)
    with packer.getbuffer() as packed:
        return read(packed)


def _pack_big_int(value: int) -> object:
    return msgpack.ExtType(_BIG_INT, value.to_bytes(value.bit_length() // 8 + 1, signed=True))


def unpack_tuple(data: bytes) -> object:
    """The value in `data`, arrays as tuples. Raises ValueError for anything malformed."""
    try:
        return _unpackb(data, use_list=False, raw=False, strict_map_key=True)
    except _MALFORMED as error:
        raise ValueError(str(error) or type(error).__name__) from error


def unpack_extended(data: bytes, *, make_dict: Callable[[Any], object] | None = None) -> object:
    """The value that `pack_extended` packed, arrays as lists. Raises ValueError for anything malformed.

    `make_dict` builds each dict from its pairs.
    """
    try:
        return _unpackb(
            data,
            ext_hook=_unpack_big_int,
            unicode_errors="surrogatepass",
            object_pairs_hook=make_dict,
            strict_map_key=False,
        )
    except _MALFORMED as error:
        raise ValueError(str(error) or type(error).__name__) from error


def _unpack_big_int(code: int, data: bytes) -> int:
    if code != _BIG_INT:
        raise ValueError(f"unknown extension type {code}")
    return int.from_bytes(data, signed=True)


class LeadingFields:
    """Reads a packed dict part by part, up to the first of the keys in `before`."""

    def __init__(self, before: Collection[str]) -> None:
        self._before = before
        self._unpacker = msgpack.Unpacker(
            ext_hook=_unpack_big_int, unicode_errors="surrogatepass", strict_map_key=False, max_buffer_size=0
        )
        self._count: int | None = None
        self._items: list[Any] = []

    def feed(self, data: bytes | memoryview) -> dict[Any, Any] | None:
        """The fields, once they are complete. Raises ValueError for anything malformed."""
        items = self._items
        try:
            self._unpacker.feed(data)
            if self._count is None:
                self._count = self._unpacker.read_map_header()
            while len(items) < 2 * self._count and not (len(items) % 2 and items[-1] in self._before):
                items.append(self._unpacker.unpack())
            return dict(zip(items[::2], items[1::2], strict=False))
        except msgpack.OutOfData:
            return None
        except _MALFORMED as error:
            raise ValueError(str(error) or type(error).__name__) from error
