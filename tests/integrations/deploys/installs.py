"""Three ways to put an app where a replica imports it. Each takes an app and an empty place."""

import shutil
import subprocess
import sys
import sysconfig
import venv
from dataclasses import dataclass
from pathlib import Path

from tests.integrations.deploys.catalog import App


@dataclass(frozen=True)
class Install:
    paths: tuple[Path, ...] = ()
    """For PYTHONPATH."""
    python: str = sys.executable


def as_folder(app: App, place: Path) -> Install:
    shutil.copytree(app.project, place, ignore=shutil.ignore_patterns("__pycache__"))
    return Install((place,))


def as_wheel(app: App, place: Path) -> Install:
    """Into a virtual environment of its own, which borrows the libraries of this Python."""
    as_folder(app, place / "source")
    _run(sys.executable, "-m", "hatchling", "build", "--target=wheel", folder=place / "source")
    venv.create(place / "venv", symlinks=True)
    site_packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(place / "venv")}))
    (site_packages / "borrowed.pth").write_text("\n".join(path for path in sys.path if path.endswith("-packages")))
    python = str(place / "venv" / "bin" / "python")
    (wheel,) = (place / "source" / "dist").iterdir()
    _run(python, "-m", "pip", "install", "--no-index", "--no-deps", str(wheel), folder=place)
    shutil.rmtree(place / "source")
    return Install(python=python)


def as_zip(app: App, place: Path) -> Install:
    as_folder(app, place / "source")
    archive = shutil.make_archive(str(place / app.name), "zip", place / "source", app.name)
    shutil.rmtree(place / "source")
    return Install((Path(archive),))


def _run(*command: str, folder: Path) -> None:
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    if ended.returncode:
        raise RuntimeError(f"{' '.join(command)} failed: {ended.stderr}")


WAYS = {"folder": as_folder, "wheel": as_wheel, "zip": as_zip}
