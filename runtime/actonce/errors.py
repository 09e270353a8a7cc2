"""Every error of the runtime and its clients. The common ones are also exported by `actonce`."""

from typing import TYPE_CHECKING

from actonce.core.errors import *  # noqa: F403

if not TYPE_CHECKING:  # type checkers follow the import, and cannot evaluate this
    __all__ = sorted(name for name, one in globals().items() if isinstance(one, type) and issubclass(one, Exception))
