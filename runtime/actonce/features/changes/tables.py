"""NumPy arrays and pandas tables as simpler values. Both libraries are used only if the app has imported them."""

from __future__ import annotations

import io
import sys
from hashlib import blake2b
from typing import Any

_CLASSES = {("numpy", "ndarray"), ("pandas", "DataFrame"), ("pandas", "Series")}


def is_table(cls: type) -> bool:
    """Subclasses are none: they hold more than is stored."""
    return (str(cls.__module__).partition(".")[0], cls.__name__) in _CLASSES


def size_of(table: Any) -> int:
    """A lower bound of the bytes that it takes."""
    return int(table.nbytes if hasattr(type(table), "nbytes") else table.memory_usage().sum())


def digest(table: Any) -> bytes:
    """Differs once the table has been changed in place."""
    hashed = blake2b(digest_size=16)
    pending = [_split(table)]
    while pending:
        part = pending.pop()
        if isinstance(part, tuple):
            pending += part
        else:
            hashed.update(part if isinstance(part, bytes) else ascii(part).encode())
    return hashed.digest()


def split(table: Any) -> tuple[Any, ...]:
    """What `join` makes an equal table of. Raises `ValueError` if it would not."""
    parts = _split(table)
    if hasattr(table, "equals") and not table.equals(join(parts)):
        raise ValueError("a column has a type that cannot be stored")
    return parts


def _split(value: Any) -> tuple[Any, ...]:
    numpy = sys.modules["numpy"]
    if isinstance(value, numpy.ndarray):
        if value.dtype.hasobject:
            return ("objects", value.shape, value.ravel().tolist())
        file = io.BytesIO()
        numpy.save(file, value, allow_pickle=False)
        return ("array", file.getvalue())
    pandas = sys.modules["pandas"]
    if isinstance(value, pandas.DataFrame):
        columns = tuple(_column(column) for _, column in value.items())
        return ("frame", columns, _split(value.columns), _split(value.index), value.attrs)
    if isinstance(value, pandas.Series):
        return ("series", _column(value), value.name, _split(value.index), value.attrs)
    if isinstance(value, pandas.RangeIndex):
        return ("range", value.start, value.stop, value.step, value.name)
    if isinstance(value, pandas.MultiIndex):
        return ("levels", tuple(_split(value.get_level_values(level)) for level in range(value.nlevels)))
    return ("index", _column(value), value.name, getattr(value, "freqstr", None))


def _column(column: Any) -> tuple[Any, ...]:
    dtype = column.dtype
    if isinstance(dtype, sys.modules["numpy"].dtype):
        return _split(column.to_numpy())
    if dtype.name == "category":
        return ("categories", _split(column.array.codes), _split(dtype.categories), dtype.ordered)
    if getattr(dtype, "tz", None) is not None:
        return ("zoned", _split(column.array.tz_convert(None).to_numpy()), str(dtype.tz))
    return ("extension", column.to_numpy(dtype=object, na_value=None).tolist(), str(dtype))


def join(parts: tuple[Any, ...]) -> Any:
    """The inverse of `split`."""
    numpy = sys.modules["numpy"]
    match parts:
        case ("array", data):
            return numpy.load(io.BytesIO(data), allow_pickle=False)
        case ("objects", shape, items):
            return numpy.fromiter(items, dtype=object, count=len(items)).reshape(shape)
    return _join_pandas(sys.modules["pandas"], parts)


def _join_pandas(pandas: Any, parts: tuple[Any, ...]) -> Any:
    match parts:
        case ("frame", columns, names, index, attrs):
            rows = join(index)
            series = [pandas.Series(values, dtype=values.dtype) for values in map(join, columns)]
            made = pandas.DataFrame(dict(enumerate(series)), index=range(len(rows)))
            made.columns, made.index, made.attrs = join(names), rows, attrs
        case ("series", column, name, index, attrs):
            values = join(column)
            made = pandas.Series(values, dtype=values.dtype, name=name, index=join(index))
            made.attrs = attrs
        case ("range", start, stop, step, name):
            made = pandas.RangeIndex(start, stop, step, name=name)
        case ("levels", levels):
            made = pandas.MultiIndex.from_arrays([join(level) for level in levels])
        case ("index", column, name, frequency):
            values = join(column)
            made = pandas.Index(values, dtype=values.dtype, name=name)
            made = made if frequency is None else type(made)(made, freq=frequency)
        case ("categories", codes, categories, is_ordered):
            made = pandas.Categorical.from_codes(join(codes), join(categories), is_ordered)
        case ("zoned", times, zone):
            made = pandas.array(join(times)).tz_localize("UTC").tz_convert(zone)
        case ("extension", items, dtype):
            made = pandas.array(items, dtype=dtype)
    return made


def overwrite(table: Any, new: Any) -> None:
    """Give the table the content of another, for all who hold it."""
    if isinstance(table, sys.modules["numpy"].ndarray):
        table[...] = new
    else:
        type(table).__init__(table, new)
        table.attrs = new.attrs
