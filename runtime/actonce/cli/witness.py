"""`actonce witness`: a replica that votes, and has none of the agent's code."""

from __future__ import annotations

from typing import Any, ClassVar

import click
from click.core import ParameterSource

from actonce.cli.run import RunCommand, Supervised, join_addresses, run
from actonce.model.agent import Agent
from actonce.server.seeds import listen_address


class WitnessCommand(RunCommand):
    """Has those options of `run` that matter without handlers."""

    sections: ClassVar[dict[str, tuple[str, ...]]] = {
        "Common": tuple(
            flag for flag in RunCommand.sections["Common"] if flag not in ("--new", "--allow-origin", "--slots")
        ),
        "TLS": tuple(flag for flag in RunCommand.sections["TLS"] if not flag.startswith("--lock")),
        "Guard": ("--roster", "--no-autopilot", "--may-lag"),
        "Output": ("--json", "--log-format"),
        "Tuning": ("--forget-after", "--disk-reserve", "--max-document"),
    }


FLAGS = {flag for flags in WitnessCommand.sections.values() for flag in flags}


@click.command(
    cls=WitnessCommand,
    params=[option for option in run.params if FLAGS.intersection(option.opts)],
    epilog="Example: actonce witness kevin --listen 0.0.0.0:7420 --join server:7420 --secret-file agent.secret",
)
@click.argument("agent_name")
@click.pass_context
def witness(context: click.Context, /, agent_name: str, **options: Any) -> None:
    """Vote for an agent, without its code or keys.

    AGENT_NAME is the name in Agent("..."). A witness is the third voter beside two machines that run the agent. It
    runs no task, and needs no redeploy when the agent changes.

    It holds a copy of all the agent's data, so protect its disk and its secret as those of any replica.
    """
    if options["bootstrap_expect"] and context.get_parameter_source("listen") is ParameterSource.DEFAULT:
        options["listen"] = listen_address(join_addresses(options["join"])) or options["listen"]
    context.obj = Supervised(Agent(agent_name), is_replaced=lambda: False)
    context.invoke(run, target=agent_name, witness=True, slots=1, **options)
