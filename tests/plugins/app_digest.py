"""A plugin that computes the digest of the package `tests` once in each process.

The first handler of each module reads its whole app, to know its version. For a test module, that app is a thousand
files, which no test edits. Apps that tests write and deploy are read as always.
"""

import pytest

from actonce.core import app


def pytest_configure(config):
    digests_from = app._digests_from
    known = {}

    def read_tests_once(package, roots):
        if package != "tests" or roots[0] != config.rootpath:
            return digests_from(package, roots)
        if not known:
            known.update(digests_from(package, roots))
        return known

    patch = pytest.MonkeyPatch()
    patch.setattr(app, "_digests_from", read_tests_once)
    config.add_cleanup(patch.undo)
