"""The fixture `bug_patch` and the option `--without-bugs`. tests/README.md describes their use."""

import inspect
import re

import pytest

from actonce.core import invariants

NAME_OF_A_BUG_TEST = re.compile(r"planted|_(is|are)_caught$|(bug|fault)_is_found$")


class NoPatch(pytest.MonkeyPatch):
    """Changes nothing."""

    def setattr(self, *arguments, **options):
        pass

    delattr = setitem = delitem = setattr


def plants_a_bug(item):
    return "bug_patch" in item.fixturenames


def pytest_addoption(parser):
    parser.addoption(
        "--without-bugs",
        action="store_true",
        help="run only the tests of planted bugs, without their bugs: each must then catch nothing",
    )


@pytest.fixture
def bug_patch(request, monkeypatch):
    """`monkeypatch`, for planting a bug. With `--without-bugs` it changes nothing.

    The replicas' own assertions are off, so that the bug has to show in what users and services see.
    """
    patch = NoPatch() if request.config.option.without_bugs else monkeypatch
    patch.setattr(invariants, "violated", lambda invariant, evidence: None)
    return patch


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """Refuses a bug that `--without-bugs` could not leave out, and with that option inverts each test's outcome."""
    if escapes_the_control(pyfuncitem):
        pytest.fail("plant the bug with the fixture `bug_patch`, so that --without-bugs leaves it out", pytrace=False)
    if not pyfuncitem.config.option.without_bugs:
        return (yield)
    try:
        yield
    except (AssertionError, pytest.fail.Exception) as error:
        if not is_a_miss(error, pyfuncitem):
            raise
        return True
    pytest.fail("this test also passes without its bug, so it proves nothing", pytrace=False)


def escapes_the_control(item):
    """Whether a test looks like that of a planted bug, but has only `monkeypatch` to plant it with."""
    arguments = set(inspect.signature(item.function).parameters)
    is_bug_test = "catch" in arguments or NAME_OF_A_BUG_TEST.search(item.originalname)
    return is_bug_test and "monkeypatch" in arguments and not plants_a_bug(item)


def is_a_miss(error, item):
    """Whether the test itself says that it found no bug. Any other error means that the scenario did not run clean.

    A `pytest.raises` that meets an error with another message has that error as its context.
    """
    caught = pytest.ExceptionInfo.from_exception(error)
    raiser = caught.traceback.filter(caught)[-1].frame.code.raw.co_qualname
    return raiser.partition(".<locals>")[0] == item.function.__qualname__ and error.__context__ is None
