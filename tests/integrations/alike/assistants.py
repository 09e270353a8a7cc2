"""Makes the same assistant on each framework."""

import pytest
from tests.integrations.alike.frameworks import FRAMEWORKS, Reply

each_framework = pytest.mark.parametrize("framework", FRAMEWORKS)


def assistant(framework, work):
    """Return an agent whose one tool call does this work."""

    async def serve() -> str:
        return str(await work())

    return framework(lambda answers: Reply(answers[0]) if answers else Reply(calls=[("serve", {})]), [serve])
