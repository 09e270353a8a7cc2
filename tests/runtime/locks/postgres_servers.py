"""Real PostgreSQL servers and PgBouncer as child processes, on free ports of the loopback interface.

Both refuse to run as root, and "nobody" cannot enter pytest's folders. So their files are in folders of their own.
"""

import functools
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.marks import require
from tests.runtime.locks.servers import Server, find_program

from actonce.lab.processes import WAIT_LIMIT_S

USER = "nobody" if os.getuid() == 0 else None
HOSTS = """
host replication all 127.0.0.1/32 trust
host all postgres 127.0.0.1/32 trust
hostssl all certified 127.0.0.1/32 cert
host all all 127.0.0.1/32 scram-sha-256
"""
"""The user "postgres" needs no password, "certified" needs a client certificate, and all others a password."""


def postgres_program(name):
    return Path(find_program("pg_ctl", without="ACTONCE_WITHOUT_POSTGRES")).resolve().with_name(name)


def give_away(folder):
    """Make the folder and its files those of the servers' user alone."""
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)
        if USER:
            shutil.chown(path, USER)


def run_program(name, *arguments):
    subprocess.run([postgres_program(name), *arguments], user=USER, cwd="/", check=True, stdout=subprocess.DEVNULL)


@functools.cache
def empty_cluster():
    """A folder with a new cluster. To copy it is much faster than to run initdb again."""
    folder = tempfile.TemporaryDirectory(dir="/tmp")
    give_away(Path(folder.name))
    options = ["--username=postgres", "--auth=trust", "--no-sync", "--locale=C", "--encoding=UTF8", "--wal-segsize=1"]
    run_program("initdb", *options, folder.name)
    Path(folder.name, "pg_hba.conf").write_text(HOSTS)
    return folder


class UnprivilegedServer(Server):
    """A server with a folder of its own, `home`."""

    def __init__(self, folder, command):
        require("psycopg")
        self._home = tempfile.TemporaryDirectory(dir="/tmp")
        self.home = Path(self._home.name)
        super().__init__(folder, command, "postgresql")
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"

    def start(self):
        give_away(self.home)
        self._child.start(self._command, user=USER, cwd=self.home)

    def close(self):
        super().close()
        self._home.cleanup()


class Postgres(UnprivilegedServer):
    """A primary with these settings, or a standby of `primary`."""

    def __init__(self, folder, *settings, primary=None):
        def command(port, _):
            # It is crashed, and no power is lost, so it need not sync.
            own = ["fsync=off", "shared_buffers=2MB", "unix_socket_directories=", "listen_addresses=127.0.0.1"]
            return [program, "-D", self.home, "-p", str(port), *(f"--{one}" for one in (*own, *settings))]

        program = postgres_program("postgres")
        super().__init__(folder, command)
        if primary is None:
            shutil.copytree(empty_cluster().name, self.home, dirs_exist_ok=True)
        else:
            give_away(self.home)
            run_program("pg_basebackup", "-d", primary.url, "-D", self.home, "-R", "--checkpoint=fast", "--no-sync")

    def stop(self):
        """Crash it: all its processes end at once, and write nothing more. SIGKILL would reach only the first."""
        if self._child.is_running:
            self._child.signal(signal.SIGQUIT)
            self._child.signal(signal.SIGCONT)
            self._child.wait(WAIT_LIMIT_S)

    def connect(self):
        return require("psycopg").connect(self.url, autocommit=True)

    def sql(self, statement):
        """Run it as the superuser, and return its rows."""
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def wait(self):
        """Until it answers. This creates no table, and also works on a standby."""

        def answers():
            try:
                return self.sql("SELECT 1")
            except require("psycopg").OperationalError:
                return False

        self._child.until("an answer", answers)


class PgBouncer(UnprivilegedServer):
    """Pools transactions, so that all its clients share two connections to `postgres`."""

    def __init__(self, folder, postgres):
        program = find_program("pgbouncer", without="ACTONCE_WITHOUT_PGBOUNCER")
        super().__init__(folder, lambda port, _: [program, "pgbouncer.ini"])
        (self.home / "pgbouncer.ini").write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={postgres.port} user=postgres\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            "auth_type = any\npool_mode = transaction\ndefault_pool_size = 2\n"
        )
