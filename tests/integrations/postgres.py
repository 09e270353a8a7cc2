"""A real PostgreSQL server, on a Unix socket in a folder of its own."""

import contextlib
import os
import shutil
import subprocess
import tempfile

import pytest

USER = "nobody" if os.getuid() == 0 else None  # it refuses to run as root


def pg_ctl(folder, *arguments):
    subprocess.run(
        [shutil.which("pg_ctl"), "-s", "-D", f"{folder}/data", *arguments], user=USER, cwd=folder, check=True
    )


def restart(folder):
    pg_ctl(folder, "restart", "-l", f"{folder}/log")


@contextlib.contextmanager
def postgres():
    """Yields the folder of the socket. The user and the database are "postgres"."""
    if shutil.which("pg_ctl") is None:
        is_expected = os.environ.get("CI") and not os.environ.get("ACTONCE_WITHOUT_POSTGRES")
        (pytest.fail if is_expected else pytest.skip)("PostgreSQL's pg_ctl is not on the PATH")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # the path of a socket must be short
        if USER:
            shutil.chown(folder, USER)
        pg_ctl(folder, "initdb", "-o", "--username=postgres --auth=trust --no-sync --locale=C --encoding=UTF8")
        pg_ctl(folder, "start", "-l", f"{folder}/log", "-o", f"-k {folder} -c listen_addresses= -c fsync=off")
        try:
            yield folder
        finally:
            pg_ctl(folder, "stop", "-m", "immediate")
