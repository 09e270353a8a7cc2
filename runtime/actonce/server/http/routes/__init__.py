"""The routes of the HTTP API, one module for each subject. `Route` describes how to declare one.

These modules have no `from __future__ import annotations`, because `TypedDict` does not see `NotRequired` in a string.
"""

import importlib
import pkgutil

from actonce.server.http.route import Route, RouteTable

ORDER = ("tasks", "calls", "bulk", "webhooks", "effects", "memory", "monitoring", "administration", "tokens")
"""The order of the subjects in OpenAPI and the manual. A module that is not named here follows them."""


def load_table() -> RouteTable:
    """The routes that the modules of this package declare."""
    names = dict.fromkeys([*ORDER, *(module.name for module in pkgutil.iter_modules(__path__))])
    modules = [importlib.import_module(f"{__name__}.{name}") for name in names]
    return RouteTable(one for module in modules for one in vars(module).values() if isinstance(one, Route))
