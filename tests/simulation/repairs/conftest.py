import sys

import pytest


@pytest.fixture(autouse=True)
def forget_the_deployed_module():
    yield
    sys.modules.pop("payables", None)
