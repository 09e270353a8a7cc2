"""Services that invite a wrong guess break no promise, and the search notices each guess that is planted."""

from dataclasses import replace

import pytest
from tests.simulation.search.setups import Quirk, with_quirk
from tests.simulation.search.trials import Subject, search

from actonce.core import outage_errors
from actonce.core.sending import judged
from actonce.features.effects import pausing
from actonce.features.effects.api import Post
from actonce.features.effects.function_sink import FunctionSink


@pytest.mark.seeds(quick=[3], slow=[1, 2], release=range(4, 14), soak=range(14, 200))
def test_services_with_quirks_break_no_promise(seed):
    assert search(seed, 2, quirks=True) == []


def takes_any_function_for_one_request(patch):
    patch.setattr(FunctionSink, "_meaning_of", lambda sink, error: judged(error))


def takes_a_408_for_a_refusal(patch):
    verdict = outage_errors.status_verdict
    patch.setattr(outage_errors, "status_verdict", lambda code, *rest: verdict(429 if code == 408 else code, *rest))


def assumes_no_lag(patch):
    patch.setattr(Post, "_lookup_lag_s", property(lambda post: post.sink.lookup_lag_s or 0.0))


def trusts_any_absence(patch):
    async def control_nothing(post):
        pass

    patch.setattr(Post, "_control_absence", control_nothing)


def trusts_any_receipt(patch):
    patch.setattr(Post, "_look_up", lambda post, body: post._pool.lookup(post._sent_key, body))


def ignores_a_stored_refusal(patch):
    patch.setattr(pausing, "_is_stored", lambda refusal: False)


GUESSES = {
    Quirk.TWO_REQUESTS: (takes_any_function_for_one_request, 1, {"effects"}),
    Quirk.ANSWERS_408: (takes_a_408_for_a_refusal, 2, {"posts", "effects"}),
    Quirk.UNDECLARED_LAG: (assumes_no_lag, 1, {"posts", "effects"}),
    Quirk.FINDS_NOTHING: (trusts_any_absence, 1, {"posts"}),
    Quirk.FINDS_ANYTHING: (trusts_any_receipt, 1, {"posts", "effects", "calls"}),
    Quirk.STORES_REFUSALS: (ignores_a_stored_refusal, 9, {"unfinished"}),
}
"""For each quirk, a bug, a program that shows it without any fault, and the kinds of finding that it may lead to."""


def kinds_with(quirk, seed):
    """Run a program on one replica, with this quirk in all its services, and return the kinds of its findings."""
    drawn = Subject.draw(seed, members="a")
    services = {name: with_quirk(service, quirk) for name, service in drawn.setup.services.items()}
    subject = Subject(replace(drawn.program, chore=None), replace(drawn.setup, services=services, is_flaky=True), seed)
    return {finding.kind for finding in subject.findings(subject.without_faults)}


@pytest.mark.parametrize("quirk", GUESSES, ids=lambda quirk: quirk.name.lower())
def test_a_quirk_does_no_harm(quirk):
    _, seed, _ = GUESSES[quirk]
    assert kinds_with(quirk, seed) == set()


@pytest.mark.parametrize("quirk", GUESSES, ids=lambda quirk: quirk.name.lower())
def test_a_guess_is_caught(quirk, catch, bug_patch):
    plant, program, kinds = GUESSES[quirk]
    plant(bug_patch)
    catch(program, lambda seed: kinds_with(quirk, seed) & kinds)
