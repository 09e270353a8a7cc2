"""The option `--seeds`, the mark `seeds` and the fixture `catch`. tests/README.md describes their use."""

import argparse
import itertools
import re
import shlex

import pytest

TIERS = {"quick": (), "slow": ("slow",), "release": ("soak",), "soak": ("soak", "search")}
"""The marks that each argument of `seeds` gives its cases."""
BATCH_MIN = 50
"""A test of a whole batch expects rare events in it, so `--seeds` is not split into smaller batches."""


def parse(text):
    found = re.fullmatch(r"([0-9]+)(?:-([0-9]+))?", text)
    if found is None:
        raise argparse.ArgumentTypeError(f"{text!r} is neither a seed, such as 7, nor a range, such as 1-500")
    first, last = int(found[1]), int(found[2] or found[1])
    if last < first:
        raise argparse.ArgumentTypeError(f"the range {text} ends before it begins")
    return range(first, last + 1)


def label(seeds):
    """As `--seeds` takes them."""
    if isinstance(seeds, int):
        return str(seeds)
    return f"{seeds[0]}-{seeds[-1]}" if len(seeds) > 1 else str(seeds[0])


def batches(seeds):
    count = max(1, len(seeds) // BATCH_MIN)
    ends = [len(seeds) * index // count for index in range(count + 1)]
    return [seeds[start:end] for start, end in itertools.pairwise(ends)]


def takes_seeds(item):
    return item.get_closest_marker("seeds") is not None or "catch" in item.fixturenames


def pytest_addoption(parser):
    parser.addoption(
        "--seeds", type=parse, metavar="FIRST-LAST", help="run only the seeded tests, with these seeds or this one"
    )


def pytest_configure(config):
    config.addinivalue_line("markers", "seeds(quick, slow, release, soak): the argument `seed` or `seeds` in each tier")
    config.addinivalue_line("markers", "search: a `soak` seed, which `.ci/search` replaces; set automatically")


def pytest_generate_tests(metafunc):
    """One case for each `seed`, or for each batch of `seeds`, so that workers share them."""
    mark = metafunc.definition.get_closest_marker("seeds")
    if mark is None:
        return
    if mark.args or not mark.kwargs or not mark.kwargs.keys() <= TIERS.keys():
        pytest.fail(
            f"{metafunc.definition.nodeid}: the mark `seeds` takes quick=, slow=, release= and soak=", pytrace=False
        )
    option = metafunc.config.option
    given = option.seeds
    tiers = {"soak": given} if given else dict(mark.kwargs)
    if len(tiers) > 1 and "soak" not in option.markexpr and not option.without_bugs:
        tiers.pop("soak", None)  # every worker would make thousands of cases, only to deselect them
    name, split = ("seeds", batches) if "seeds" in metafunc.fixturenames else ("seed", list)
    cases = []
    for tier, seeds in tiers.items():
        marks = [getattr(pytest.mark, mark_name) for mark_name in TIERS[tier]]
        cases += [pytest.param(one, id=label(one), marks=marks) for one in split(seeds)]
    metafunc.parametrize(name, cases)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and item.get_closest_marker("seeds") is not None:
        seeds = item.callspec.params.get("seeds") or item.callspec.params["seed"]
        test = shlex.quote(item.config.cwd_relative_nodeid(item.nodeid))
        report.sections.append(("To repeat it", f"pytest -n0 {test} --seeds {label(seeds)}"))
    return report


@pytest.fixture
def catch(request):
    """`catch(seed, shows_bug)` fails unless `shows_bug(seed)`. With `--seeds`, a failure names a seed that does."""

    def catch(seed, shows_bug):
        __tracebackhide__ = True
        if shows_bug(seed):
            return
        given = request.config.option.seeds
        if given is None:
            advice = "search for another with --seeds 1-50"
        elif (other := next(filter(shows_bug, given), None)) is None:
            advice = f"nor does any of {label(given)}"
        else:
            advice = f"seed {other} does"
        pytest.fail(f"seed {seed} does not catch the planted bug; {advice}")

    return catch
