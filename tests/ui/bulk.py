"""Starts replicas with a secret, and finds the dashboard's buttons for bulk actions."""

import re

from tests.ui.dashboard import SECRET

from actonce.core.http_protocol import http_token


def bulk_buttons(page):
    return page.get_by_role("button", name=re.compile("^(Retry|Drop|Cancel).*…$"))


def start_with_secret(replicas, folder):
    (folder / "secret").write_text(SECRET)
    (folder / "secret").chmod(0o600)
    replicas.start("a", "--secret-file=secret")
    admin = http_token(SECRET.encode())
    replicas.use_token(admin)
    return admin
