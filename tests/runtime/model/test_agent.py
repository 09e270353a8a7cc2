"""Declarations: what is accepted, and what is refused in words a user can act on."""

from inspect import Signature
from typing import cast

import pytest

from actonce.core.errors import ConfigError
from actonce.core.naming import check_name, parse_duration_s
from actonce.core.on_doubt import OnDoubt
from actonce.features.effects.options import Effect
from actonce.model.agent import Agent
from actonce.sinks.sink import CallableSink


async def reply(ctx: object, payload: object) -> None: ...


def plain(ctx: object, payload: object) -> None: ...


def test_a_task_remembers_how_to_run_it() -> None:
    agent = Agent("kevin")
    assert agent.task("reply", retries=1, timeout="2m", on_doubt="skip")(reply) is reply
    spec = agent.tasks["reply"]
    assert (spec.kind, spec.handler, spec.retries, spec.timeout_s, spec.on_doubt) == ("reply", reply, 1, 120.0, "skip")
    assert spec.is_async


def test_defaults() -> None:
    agent = Agent("kevin")
    agent.task("plain")(plain)
    spec = agent.tasks["plain"]
    assert (spec.retries, spec.timeout_s, spec.is_async) == (3, 600.0, False)
    assert (spec.guard, spec.on_doubt, spec.on_changed) == ("majority", "pause", "fail")
    agent.task("endless", timeout=None)(plain)
    assert agent.tasks["endless"].timeout_s is None


class Late:
    """As a wrapper that evaluates annotations which name what only type checkers import."""

    @property
    def __signature__(self) -> Signature:
        raise NameError("name 'Message' is not defined")

    def __call__(self, *given: object) -> None: ...


def test_annotations_are_for_type_checkers() -> None:
    agent = Agent("kevin")
    agent.task("reply")(Late())
    agent.sink("room", CallableSink(Late()))
    assert (list(agent.tasks), list(agent.sinks)) == (["reply"], ["room"])


def test_two_handlers_for_one_kind() -> None:
    agent = Agent("kevin")
    agent.task("reply")(reply)
    with pytest.raises(ConfigError, match=r"two handlers for 'reply': reply is already registered"):
        agent.task("reply")


def test_options_that_mean_nothing() -> None:
    agent = Agent("kevin")
    with pytest.raises(ConfigError, match="retries=-1"):
        agent.task("reply", retries=-1)
    with pytest.raises(ConfigError, match="'soon' is not a duration"):
        agent.task("reply", timeout="soon")
    with pytest.raises(ConfigError, match=r"use 'pause', 'skip' .* or 'repeat'"):
        agent.task("reply", on_doubt=cast(OnDoubt, "guess"))
    assert agent.tasks == {}


def test_a_program_may_name_the_defaults():
    assert Agent("kevin", guard="majority", replay="exact", on_doubt="pause") == Agent("kevin")
    assert Agent("kevin", on_doubt="ask") == Agent("kevin")


def test_a_kind_has_the_on_doubt_of_its_agent_unless_it_names_one():
    agent = Agent("kevin", on_doubt="repeat")
    agent.task("page")(reply)
    agent.task("pay", on_doubt="ask")(reply)
    assert [spec.on_doubt for spec in agent.tasks.values()] == ["repeat", "pause"]


def test_errors_do_not_list_the_built_in_kind_of_a_quota():
    agent = Agent("kevin")
    agent.quota("llm", 60)
    agent.task("reply")(reply)
    with pytest.raises(ConfigError, match=r"has: reply$"):
        agent.on_failure("other")
    agent.webhook("events", kind="other")
    with pytest.raises(ConfigError, match=r"has: reply$"):
        agent.check()


DECLARATIONS = {
    "agent": lambda **option: Agent("kevin", **option),
    "task": lambda **option: Agent("kevin").task("reply", **option)(reply),
    "every": lambda **option: Agent("kevin").every("1h", **option)(reply),
    "cron": lambda **option: Agent("kevin").cron("0 9 * * *", **option)(reply),
    "effect": lambda **option: Effect("pay", **option),
}
KINDS = ("task", "every", "cron")
REMOVED = [
    (["agent"], "replay", "lenient", "Remove the option. Take what varies between runs from a step"),
    (["agent"], "on_doubt", None, "Remove the option. Where a task must not wait, write 'skip'"),
    (DECLARATIONS, "on_doubt", "resend", "declare its window with dedupe_window="),
    (DECLARATIONS, "on_doubt", "raise", "Remove the option, and the task waits"),
    (KINDS, "on_changed", "keep", "Write 'adapt'"),
    (KINDS, "on_changed", "restart", "Write 'adapt'"),
]


@pytest.mark.parametrize(
    ("place", "option", "value", "step"), [(place, *removed) for places, *removed in REMOVED for place in places]
)
def test_the_error_for_a_removed_value_gives_the_upgrade_step(place, option, value, step):
    with pytest.raises(ConfigError) as raised:
        DECLARATIONS[place](**{option: value})
    assert str(raised.value).startswith(f"{option}={value!r}")
    assert "Actonce 1.0" in str(raised.value)
    assert step in str(raised.value)


@pytest.mark.parametrize("name", ["", "A", "-a", "a b", "a/b", "a" * 65, "ä", None, 1])
def test_names_have_one_form(name: object) -> None:
    with pytest.raises(ConfigError, match="use 1 to 64 of a-z"):
        check_name("a replica", name)


def test_names_of_all_things_are_checked() -> None:
    agent = Agent("kevin")
    with pytest.raises(ConfigError, match="a kind of task"):
        agent.task("No")
    with pytest.raises(ConfigError, match="a sink"):
        agent.sink("no no", CallableSink(plain))
    with pytest.raises(ConfigError, match="an agent"):
        Agent("No")


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("250ms", 0.25), ("30s", 30), (" 2 m ", 120), ("1.5h", 5400), ("1d", 86400), (3, 3), (0.5, 0.5)],
)
def test_durations(text: str | float, seconds: float) -> None:
    assert parse_duration_s(text) == seconds


@pytest.mark.parametrize("text", ["", "0", "s", "-1s", "0s", "1 year", "1s2", 0, -1, float("inf"), float("nan")])
def test_no_durations(text: str | float) -> None:
    with pytest.raises(ConfigError, match="is not a duration"):
        parse_duration_s(text)
