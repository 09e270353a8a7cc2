"""We recognise some classes and modules by their names, so as not to import them. A renamed one would match nothing."""

import pytest
from tests.marks import require

from actonce.core import outage_errors
from actonce.core.values import restoring
from actonce.features.changes import closures, objects, tables
from actonce.features.detector import uses
from actonce.integrations import effects

pytestmark = pytest.mark.slow

EXPORTED_BY = {
    "RetryError": "requests.exceptions",
    "ChunkedEncodingError": "requests.exceptions",
    "ConnectTimeoutError": "urllib3.exceptions",
    "ProtocolError": "urllib3.exceptions",
    "ReadTimeoutError": "urllib3.exceptions",
    "IncompleteRead": "http.client",
    "ConnectionTimeout": "psycopg.errors",
    "Runtime": "langgraph.runtime",
    "ToolRuntime": "langgraph.prebuilt",
}
NOT_INSTALLED = {"arrow", "loguru", "pendulum", "structlog"}


def test_each_class_that_is_recognised_by_name_is_in_its_package():
    kinds = (outage_errors._UNREACHABLE, outage_errors._INVALID_REQUEST, outage_errors._UNSENT, outage_errors._HUNG_UP)
    errors = [entry for kind in kinds for entry in kind.items()]
    classes = {(package, name) for package, names in errors for name in names}
    classes |= {("pydantic", name) for name in restoring._PYDANTIC_CONSTRAINTS}
    for package, name in classes | tables._CLASSES | effects._RUN_CONTEXTS:
        cls = getattr(require(EXPORTED_BY.get(name, package)), name)
        assert (cls.__module__.partition(".")[0], cls.__name__) == (package, name)


def test_each_module_that_is_recognised_by_name_exists():
    running = {name for name in closures._RUNNING if name.startswith("_")}
    for name in {*uses._THIN, *uses._SILENT, *uses._SCHEDULERS, *objects._TEXT_MODULES, *running} - NOT_INSTALLED:
        require(name)
