"""Install what is missing, and run three replicas, the backend and the page. Each reloads when you save."""

import argparse
import os
import secrets
import signal
import socket
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterable
from contextlib import suppress

from install import PYTHON, ROOT, WEB, install

HOST = "127.0.0.1"
STOP_SECONDS = 40
SECRET_FILE = "actonce-data/dev.secret"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=5173, help="of the page; the backend takes the next")
    parser.add_argument("--replica-port", type=int, default=7420, help="of the first replica; the others take the next")
    options = parser.parse_args()
    page, backend = options.port, options.port + 1
    replicas = range(options.replica_port, options.replica_port + 3)
    check_ports([page, backend], "--port")
    check_ports(replicas, "--replica-port")
    install()
    (ROOT / ".env").touch()  # git ignores it, so a fresh clone has none
    create_secret()

    addresses = ",".join(f"{HOST}:{port}" for port in replicas)
    os.environ.update(ACTONCE_AT=addresses, BACKEND_AT=f"{HOST}:{backend}", PYTHONUNBUFFERED="1")
    os.environ["ACTONCE_SECRET_FILE"] = SECRET_FILE
    bot = ["actonce", "dev", "app.bot:agent", "--env-file=.env", f"--port={replicas[0]}"]
    api = ["uvicorn", "app.backend:app", "--env-file=.env", f"--port={backend}", "--reload", "--reload-dir=app"]
    commands = {
        "bot": [PYTHON, "-m", *bot],
        "backend": [PYTHON, "-m", *api, "--log-level=warning"],
        "page": [str(WEB / "node_modules/.bin/vite"), str(WEB), f"--host={HOST}", f"--port={page}"],
    }
    threading.Thread(target=announce, args=(page, replicas[0]), daemon=True).start()
    run(commands)


def check_ports(ports: Iterable[int], option: str) -> None:
    for port in ports:
        try:
            socket.create_server((HOST, port)).close()
        except OSError, OverflowError:
            sys.exit(f"Port {port} is not free. Stop what uses it, or choose another with {option}.")


def create_secret() -> None:
    """Without a secret, the replicas could check no token, and would take each visitor for the developer."""
    file = ROOT / SECRET_FILE
    file.parent.mkdir(exist_ok=True)
    file.touch(mode=0o600)
    if not file.read_text():
        file.write_text(secrets.token_hex(32))


def announce(page: int, replica: int) -> None:
    """Name the page once all its parts answer."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for url in (f"http://{HOST}:{replica}/readyz", f"http://{HOST}:{page + 1}/api/health", f"http://{HOST}:{page}"):
        while True:
            with suppress(OSError), opener.open(url, timeout=5):
                break
            time.sleep(0.2)
    print(f"\n    Chat at http://{HOST}:{page}    (Ctrl-C stops everything)")
    print(f"    For `actonce` commands, first run: export ACTONCE_SECRET_FILE={SECRET_FILE}\n", flush=True)


def run(commands: dict[str, list[str]]) -> None:
    """Run all until a signal comes or one of them ends, and then stop all."""
    signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, frame: signals.append(number))
    processes: dict[str, subprocess.Popen[str]] = {}
    try:
        for name, command in commands.items():
            processes[name] = start(name, command)
        while not signals and all(process.poll() is None for process in processes.values()):
            time.sleep(0.2)
        ended = [name for name, process in processes.items() if process.poll() is not None]
    finally:
        stop(list(processes.values()), signals)
    if ended:
        sys.exit(f"The {ended[0]} has ended, so all was stopped.")


def start(name: str, command: list[str]) -> subprocess.Popen[str]:
    """In a session of its own, so that Ctrl-C reaches it only through `stop`."""
    process = subprocess.Popen(
        command,
        cwd=ROOT,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    )
    threading.Thread(target=relay, args=(name, process.stdout), daemon=True).start()
    return process


def relay(name: str, lines: Iterable[str]) -> None:
    for line in lines:
        with suppress(OSError):  # the terminal is closed
            print(f"{name:7} | {line}", end="", flush=True)


def stop(processes: list[subprocess.Popen[str]], signals: list[int]) -> None:
    """Let them finish their answers, unless a second Ctrl-C comes."""
    for process in processes:
        process.terminate()
    deadline = time.monotonic() + STOP_SECONDS
    while len(signals) < 2 and time.monotonic() < deadline and any(one.poll() is None for one in processes):
        time.sleep(0.1)
    for process in processes:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):  # during the installation
        main()
