"""Install the project's libraries, and record their versions for teammates and the image. dev.py does this too."""

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parent
WEB = ROOT / "web"
VENV = ROOT / ".venv"
PYTHON = str(VENV / "bin" / "python")
PINS = ROOT / "constraints.txt"
PINS_HEADER = "# The versions that pip installs, here and in the image. install.py writes this file. Commit it.\n"
INPUTS = {
    VENV: ("pyproject.toml", "constraints.txt", "uv.lock", "vendor/*.whl"),
    WEB / "node_modules": ("web/package.json", "web/package-lock.json"),
}
"""The files that decide what each folder holds."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--actonce", metavar="SOURCE", help="upgrade to the Actonce of a folder, wheel or git+URL@TAG")
    if source := parser.parse_args().actonce:
        upgrade_actonce(source)
    install()


def upgrade_actonce(source: str) -> None:
    """Let the new Actonce put its wheel and its browser module into the project."""
    if os.path.exists(source):
        source = os.path.abspath(source)
    elif "://" not in source:  # a package index may have somebody else's "actonce"
        sys.exit(f"{source} is no folder, wheel or URL.")
    with tempfile.TemporaryDirectory() as folder:
        call(*pip("install"), "--quiet", f"--target={folder}", source)
        call("env", f"PYTHONPATH={folder}", PYTHON, "-m", "actonce", "init", "--upgrade")


def install() -> None:
    if shutil.which("npm") is None:
        sys.exit("The page needs Node.js 26 or later, with npm: https://nodejs.org")
    with ThreadPoolExecutor() as pool:
        page = pool.submit(install_if_changed, WEB / "node_modules", install_with_npm)
        install_if_changed(VENV, install_with_uv if (ROOT / "uv.lock").exists() else install_with_pip)
        page.result()


def install_if_changed(target: Path, installer: Callable[[], None]) -> None:
    stamp = target / ".installed"
    if not stamp.exists() or stamp.read_text() != digest(target):
        print(f"Installing what {INPUTS[target][0]} needs ...\n", end="", flush=True)
        installer()
        stamp.write_text(digest(target))


def digest(target: Path) -> str:
    files = [file for pattern in INPUTS[target] for file in sorted(ROOT.glob(pattern))]
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()


def install_with_npm() -> None:
    call("npm", "install", "--no-fund", "--no-audit", "--omit-lockfile-registry-resolved", folder=WEB)


def install_with_uv() -> None:
    if shutil.which("uv") is None:
        sys.exit("This project has a uv.lock, so it needs uv: https://docs.astral.sh/uv/")
    call("uv", "sync", "--quiet", "--upgrade-package=actonce")  # a new wheel may have the name of the old one


def install_with_pip() -> None:
    """Install the pinned versions, move only those that pyproject.toml rules out, and pin the result."""
    PINS.touch()
    call(*pip("install"), "--quiet", "--no-deps", f"--requirement={PINS}")
    call(*pip("install"), "--quiet", "--no-deps", "--force-reinstall", *map(str, ROOT.glob("vendor/*.whl")))
    call(*pip("install"), "--quiet", "--editable", ".[dev]")
    frozen = subprocess.check_output([*pip("freeze"), "--exclude-editable"], text=True)
    versions = re.findall(r"(?m)^([\w.-]+)==(.+)$", frozen)  # not what came from a file or a URL, as Actonce did
    pins = sorted((re.sub(r"[._]", "-", name.lower()), version) for name, version in versions)
    PINS.write_text(PINS_HEADER + "".join(f"{name}=={version}\n" for name, version in pins))


def pip(command: str) -> list[str]:
    """The start of a pip command for .venv, which is made if it is missing."""
    if not Path(PYTHON).exists():
        call(sys.executable, "-m", "venv", str(VENV))
    if not (VENV / "bin" / "pip").exists() and shutil.which("uv"):  # an environment that uv has made lacks pip
        return ["uv", "pip", command, "--python", PYTHON]
    return [PYTHON, "-m", "pip", command, "--disable-pip-version-check"]


def call(*command: str, folder: Path = ROOT) -> None:
    if subprocess.call(command, cwd=folder) != 0:
        sys.exit(f"This has failed: {' '.join(command)}")


if __name__ == "__main__":
    main()
