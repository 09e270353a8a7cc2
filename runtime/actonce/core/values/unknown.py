"""What a handler gets for a side effect that has happened, but whose result nobody has.

Suppose that an effect returns an `httpx.Response`, which cannot be stored. If the handler got None instead, it could
take a refusal in that response for a success. So it gets an `UnknownResult`, which raises when it is used. A handler
that ignores its result never notices.
"""

from __future__ import annotations

from typing import NoReturn

from actonce.core.errors import PayloadInvalid


class UnknownResult:
    """Stands for a result that is not known. `repr` says why, and any other use raises `PayloadInvalid`."""

    __slots__ = ("_plain", "_why")

    def __init__(self, why: str, plain: object = None) -> None:
        self._why = why
        self._plain = plain

    def __repr__(self) -> str:
        return f"<unknown result: {self._why}>"

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_"):  # libraries probe any object for their hooks, which is no use of the result
            raise AttributeError(name)
        self._refuse()

    def _refuse(self, *_: object) -> NoReturn:
        raise PayloadInvalid(self._why)

    # Python gives every object a truth value, a text and an equality, and these would be invented too.
    __bool__ = __str__ = __format__ = __eq__ = __ne__ = __hash__ = _refuse
    __getitem__ = __iter__ = __len__ = __contains__ = __int__ = __float__ = _refuse


def plain_form_of(result: UnknownResult) -> object:
    """The plain data of a result that was stored but lacks its type. None for any other."""
    return result._plain
