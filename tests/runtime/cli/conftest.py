from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.runtime.cli.asking import Asked, make_agent

from actonce import Replica


@pytest.fixture
async def asked(tmp_path: Path) -> AsyncIterator[Asked]:
    async with Replica(make_agent(), name="a", data=tmp_path / "a", listen="127.0.0.1:0", new=True) as replica:
        await replica.settled()
        yield Asked(replica)
