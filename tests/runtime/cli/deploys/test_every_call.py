"""`actonce check` replays every call of `ctx`."""

import re

import pytest
from tests.runtime.cli.deploys.shop import FLAGS, HERE, Shop

from actonce import Context, SyncContext

CODE = (HERE / "every_call.py").read_text()


def test_the_handler_uses_every_member_of_the_context():
    members = {name for name in [*dir(Context), *dir(SyncContext)] if not name.startswith("_")}
    assert set(re.findall(r"\bctx\.(\w+)", CODE)) == members, "use each member in every_call.py"


@pytest.mark.slow
def test_the_handler_fits_its_own_history(tmp_path):
    with Shop(tmp_path) as shop:
        (tmp_path / "agent.py").write_text(CODE)
        shop.start("a", *FLAGS, "--new")
        shop.wait_for_route("/readyz")
        shop.submit("every/1", "hello")
        shop.await_wait("every/1", "message")
        shop.submit("every/2", "answer")
        shop.await_wait("every/1", "approval")
        done = shop.run("check", "agent.py:agent")
    assert (done.returncode, done.stderr) == (0, "came to the last wait\n"), done.stdout
    assert re.fullmatch(r"open tasks: (\d) \(fits \1\)\n", done.stdout)
