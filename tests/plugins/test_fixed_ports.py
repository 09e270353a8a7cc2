"""No test is given a port that a stored fixture needs."""

import pytest
from tests.plugins import fixed_ports

from actonce import ActonceError
from actonce.lab import processes


@pytest.mark.parametrize("port", fixed_ports.PORTS)
def test_a_port_of_a_fixture_is_never_given_out(port, monkeypatch):
    monkeypatch.setattr(processes, "PORTS", (port, port + 1))
    with pytest.raises(ActonceError, match="in use"):
        processes.free_port()
