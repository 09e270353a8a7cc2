"""`actonce dead retry` for named tasks, where it first shows what a task has done and what the retry would do."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

import click

from actonce.cli.client import Client, part
from actonce.cli.confirmation import confirm
from actonce.cli.failure import Failure
from actonce.cli.show import cell, print_json

TARGET_WORDS = {"post": "post to", "effect": "effect", "child": "child of kind"}


def show_dry_runs(tasks: Sequence[str], body: dict[str, Any], client: Client, *, as_json: bool) -> None:
    """List what each task has sent so far. No handler runs for this, so it cannot say whether a retry will stop."""
    plans = [_plan(task, body, client) for task in tasks]
    if any("actions" not in plan for plan in plans):
        raise Failure("this replica cannot list a task's side effects: upgrade it to 0.9.0, or use `actonce explain`")
    if as_json:
        print_json(plans)
        return
    for plan in plans:
        for line in _dry_run_lines(plan, is_rewind=bool(body.get("step") or body.get("repeat"))):
            click.echo(line)
    click.echo("dry run: nothing was changed, and no code has run, so a retry may still fail", err=True)


def rewind(task: str, body: dict[str, Any], client: Client, *, yes: bool, as_json: bool) -> None:
    """Retry a task from a step, or with actions that are made again, once the operator has confirmed the plan."""
    plan = _plan(task, body, client)
    lines = list(_plan_lines(plan))
    if (plan["behind"] or plan["questions"]) and not yes:
        confirm(risk=lines, question=f"Run {task!r} again?")
    else:
        click.echo("\n".join(lines), err=True)
    answer = client.post(f"/rewind/{part(task)}", body)
    if as_json:
        print_json([answer])
    else:
        click.echo(f"{answer['task']} was {answer['state']}")


def _plan(task: str, body: dict[str, Any], client: Client) -> dict[str, Any]:
    plan: dict[str, Any] = client.post(f"/rewind/{part(task)}", {**body, "dry_run": True}, repeatable=True)
    return plan


def _plan_lines(plan: dict[str, Any]) -> Iterator[str]:
    refused = {action["id"] for action in plan.get("actions", ()) if action["state"] == "refused"}
    for label in plan["steps"]:
        yield f"step {label!r} runs again"
    for label in plan["questions"]:
        yield f"{label!r} waits again, and its answer is void"
    for action in plan["behind"]:
        if action["repeats"] and action["id"] in refused:
            fate = "was refused, and is sent again with its new input"
        elif action["repeats"]:
            fate = "is MADE AGAIN"
        elif action["id"] in refused:
            fate = "was refused, so it has not happened"
        else:
            fate = "stays as it was made"
        yield f"{action['id']!r} ({action['target']!r}) {fate}"


def _dry_run_lines(plan: dict[str, Any], *, is_rewind: bool) -> Iterator[str]:
    task = cell(plan["task"])
    yield f"{task} has made these side effects so far:" if plan["actions"] else f"{task} has made no side effect so far"
    yield from map(_action_line, plan["actions"])
    if (stop := plan["stop"]) is not None:
        yield "It has failed at these side effects:"
        yield from map(_action_line, filter(None, [*stop["earlier"], stop["new"]]))
        yield "To go on:"
        if stop["advice"]:
            yield f"  {cell(stop['advice'])}"
        for choice in stop["choices"]:
            yield f"  {cell(choice['command'])}"
            yield f"    {choice['meaning']}"
    if is_rewind:
        yield "With these options:"
        for line in _plan_lines(plan):
            yield f"  {line}"


def _action_line(action: dict[str, Any]) -> str:
    what = f"{TARGET_WORDS[action['type']]} {action['target']!r}"
    key = "" if action["id"] is None else f" ({action['id']})"
    return "  " + cell(f"{action['state']}: {what}{key}, with {json.dumps(action['input'], ensure_ascii=False)}")
