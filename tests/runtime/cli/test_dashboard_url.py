"""The dashboard's address, as `actonce run` prints it."""

import pytest

from actonce.cli.dashboard_url import dashboard_url
from actonce.core.auth.tls_options import Tls


@pytest.mark.parametrize(
    ("listen", "url"),
    [
        ("10.0.0.5:7420", "http://10.0.0.5:7420/ui/"),
        ("0.0.0.0:7420", "http://127.0.0.1:7420/ui/"),
        ("[::]:7420", "http://[::1]:7420/ui/"),
    ],
)
def test_a_browser_on_the_host_can_open_it(listen, url):
    assert dashboard_url(listen, Tls()) == url


def test_a_replica_that_refuses_plain_http_gives_https():
    assert dashboard_url("10.0.0.5:7420", Tls(require=True)) == "https://10.0.0.5:7420/ui/"
